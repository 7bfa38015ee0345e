//! The only writer of a record, which therefore knows what each response must contain.

use corndogs_protocol::proto::v1alpha1::record_service_client::RecordServiceClient;
use corndogs_protocol::proto::v1alpha1::*;
use tonic::transport::Channel;

use super::{CALL_TIMEOUT, Caller, Client, channel, report_violation};
use crate::node::NODES;
use crate::payload;
use crate::world::with_world;

const NAMESPACE: &str = "records";

impl Caller {
    /// Appends, deletes and reads until the simulation stops it.
    pub async fn work_on_record(mut self) -> turmoil::Result {
        let connect = |id| RecordServiceClient::new(channel(id));
        let nodes: Vec<_> = (1..=NODES).map(connect).collect();
        let (mut key, mut names) = ("first".to_owned(), Vec::new());
        with_world(|world| world.working += 1);
        while !with_world(|world| world.is_over) {
            let name = format!("{}/{}", self.name, self.calls);
            let appends = self.random_below(5) > 0;
            let mut write = RecordWrite {
                key: key.clone(),
                ..Default::default()
            };
            if appends {
                (write.append, write.amount, write.ttl) = (true, 1, 365 * 86_400);
                write.value = payload::expand(&name).into();
            }
            match self.write_record(&nodes, write).await {
                Some(total) if appends => {
                    names.push(name);
                    if total != names.len() as i64 {
                        report_violation(format!("record {key}: total {total} of {names:?}"));
                    }
                }
                Some(_) => names.clear(),
                None if self.did_nothing => {}
                // The write may still be applied at any time.
                None => (key, names) = (name, Vec::new()),
            }
            let node = nodes[self.random_below(NODES) as usize].clone();
            check_entries(node, &key, &names).await;
            self.pause(100..400).await;
        }
        with_world(|world| world.working -= 1);
        Ok(())
    }

    /// Returns the record's total.
    async fn write_record(
        &mut self,
        nodes: &[RecordServiceClient<Channel>],
        write: RecordWrite,
    ) -> Option<i64> {
        let request = WriteRecordsRequest {
            namespace: NAMESPACE.into(),
            writes: vec![write],
        };
        // `call` selects among the clients of another service.
        let next = std::cell::Cell::new(self.random_below(NODES) as usize);
        let send = async |_: &mut Client, request| {
            let mut node = nodes[next.replace(next.get() + 1) % nodes.len()].clone();
            node.write_records(request).await
        };
        let response = self.call("write record", request, send).await?;
        Some(response.into_inner().results[0].total)
    }
}

async fn check_entries(mut node: RecordServiceClient<Channel>, key: &str, names: &[String]) {
    let request = ReadRecordsRequest {
        namespace: NAMESPACE.into(),
        queries: vec![RecordQuery {
            key: key.into(),
            entries: true,
            ..Default::default()
        }],
        wait_ms: 0,
    };
    if let Ok(Ok(page)) = tokio::time::timeout(CALL_TIMEOUT, node.read_records(request)).await {
        with_world(|world| world.record_event("read record", key));
        let entries = page.get_ref().records.iter();
        let found = entries.map(|entry| payload::name_of(&entry.value).unwrap_or("corrupt"));
        let found: Vec<_> = found.collect();
        if found != names {
            report_violation(format!("record {key} has {found:?} instead of {names:?}"));
        }
    }
}
