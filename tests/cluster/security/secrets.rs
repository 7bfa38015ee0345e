//! Manually edited cluster secret files.

use std::fs;

use corndogs::tls::secret;

use crate::common::cluster::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_comment_stops_no_running_cluster() {
    let home = tempfile::tempdir().unwrap();
    let secret = secret::generate();
    let comment = "# the secret of our cluster, made by the platform team";
    let texts = [format!("{secret}\n"), format!("{comment}\r\n{secret}\r\n")];
    let files = ["plain", "commented"].map(|name| home.path().join(name));
    for (file, text) in files.iter().zip(texts) {
        fs::write(file, text).unwrap();
    }
    let [plain, commented] = files.map(|file| file.display().to_string());
    let mut cluster = Cluster::start_with(3, |setup| setup.arg("--cluster-secret", &plain)).await;
    for file in [&commented, &plain] {
        for id in cluster.ids() {
            let node = cluster.node_mut(id);
            node.kill();
            node.configure(|setup| {
                setup
                    .without_arg("--cluster-secret")
                    .arg("--cluster-secret", file)
            });
            node.start();
            cluster.wait_all_ready().await;
        }
        cluster.api(1).assert_serves().await;
    }
    cluster.assert_same_state().await;
}
