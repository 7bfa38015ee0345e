//! Submits a task, and works until Ctrl-C.
use corndogs_client::{Error, Job, Options, Outcome, Worker};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Options::default().build()?;
    client.submit("mail", &"hello").send().await?;
    let worker = Worker::new(client, "mail").run(|job: Job| async move {
        println!("got {}", job.json::<String>()?);
        Ok::<_, Error>(Outcome::Done)
    });
    worker.await.map(drop)
}
