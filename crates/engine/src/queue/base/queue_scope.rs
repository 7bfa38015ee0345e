//! The queues in which a command is authorized to modify tasks. They are stored in the command, so authorization never
//! depends on a node's possibly stale state.

use crate::proto::durable::Queues;
use crate::store::View;
use crate::version;

/// Whether `queues` includes the given queue.
pub fn contains(queues: &[Queues], queue: &str) -> bool {
    let is_meant = |text: &String| match text.strip_suffix('*') {
        Some(beginning) => queue.starts_with(beginning),
        None => text == queue,
    };
    let mut queues = queues.iter();
    queues.any(|some| some.names.iter().any(is_meant) && !some.except.iter().any(is_meant))
}

/// Whether `queues` includes all queues.
pub fn is_unrestricted(queues: &[Queues]) -> bool {
    let mut queues = queues.iter();
    queues.any(|some| some.except.is_empty() && some.names.iter().any(|name| name == "*"))
}

/// Whether a command may apply to a task in `queue`. If `checked` is given, the caller was authorized only for those
/// queues, and the uuid may have been reused since then by a task in another queue.
pub(crate) fn is_authorized(view: &(impl View + ?Sized), checked: &[String], queue: &str) -> bool {
    let mut given = checked
        .iter()
        .filter(|checked| !checked.is_empty())
        .peekable();
    given.peek().is_none()
        || !view.has(version::QUEUE_SCOPES)
        || given.any(|checked| checked == queue)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(names: &[&str], except: &[&str]) -> Vec<Queues> {
        let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        vec![Queues {
            names: own(names),
            except: own(except),
        }]
    }

    #[test]
    fn queues_are_meant_as_in_the_access_file() {
        let some = queues(&["mail", "ship-*"], &["ship-old*"]);
        for (queue, is_meant) in [
            ("mail", true),
            ("mail-eu", false),
            ("ship-", true),
            ("ship-eu", true),
            ("ship", false),
            ("ship-older", false),
        ] {
            assert_eq!(contains(&some, queue), is_meant, "{queue}");
        }
        assert!(contains(&queues(&["*"], &[]), "") && !contains(&[], "mail"));
        assert!(is_unrestricted(&queues(&["mail", "*"], &[])));
        assert!(!is_unrestricted(&queues(&["*"], &["mail"])) && !is_unrestricted(&some));
    }
}
