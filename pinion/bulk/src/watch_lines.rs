//! The lines that `pinion watch` prints.

use pinion_client::{Event, EventKind, Timestamp};
use pinion_console::printer::{Output, Printer};
use serde_json::{Value, json};

/// The line of a change. That of a transactional key begins with its commit's timestamp.
pub fn event(printer: &Printer, event: &Event) -> String {
    let (kind, more) = match &event.kind {
        EventKind::Put(value) => ("put", Some(("value", printer.show(value)))),
        EventKind::DeleteRange(end) => ("delete-range", Some(("end", printer.show(end)))),
        EventKind::Delete => ("delete", None),
        _ => ("unknown", None),
    };
    let (key, is_txn) = (printer.show(&event.key), event.commit_ts > Timestamp::ZERO);
    if printer.output == Output::Plain {
        let commit_ts = is_txn.then(|| event.commit_ts.to_string());
        let cells = commit_ts.into_iter().chain([kind.to_owned(), key]).chain(more.map(|it| it.1));
        return cells.collect::<Vec<_>>().join("\t") + "\n";
    }
    let mut object = json!({"type": kind, "key": key});
    if let Some((name, text)) = more {
        object[name] = text.into();
    }
    if let Some(expiry_ms) = event.expiry_ms {
        object["expiry_ms"] = expiry_ms.into();
    }
    if is_txn {
        add_timestamp(&mut object, "start_ts", event.start_ts);
        add_timestamp(&mut object, "commit_ts", event.commit_ts);
    }
    format!("{object}\n")
}

/// The line of a mark.
pub fn mark(printer: &Printer, mark: Timestamp) -> String {
    if printer.output == Output::Plain {
        return format!("{mark}\tmark\n");
    }
    let mut object = json!({"type": "mark"});
    add_timestamp(&mut object, "ts", mark);
    format!("{object}\n")
}

/// Many readers of JSON round numbers of 64 bits, so a timestamp also stands as text.
fn add_timestamp(object: &mut Value, name: &str, ts: Timestamp) {
    object[name] = ts.0.into();
    object[format!("{name}_string")] = ts.to_string().into();
}
