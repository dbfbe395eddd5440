//! Renders a commit's inputs and outputs, sorted by name and with adjacent ranges joined.

use std::ops::Range;

use serde_json::{Value, json};

use crate::admin::page::names::short;
use crate::log::raft::commits::codec::{Commit, Span};
use crate::state::Machine;

/// Adds both lists to a row, each with its items at the positions `shown`.
pub(super) fn render(machine: &Machine, commit: Commit, shown: &Range<usize>, row: &mut Value) {
    let Commit { mut inputs, mut outputs, is_partial, .. } = commit;
    let topic = |(of, _): &Span| machine.topics().get(of.topic).map(|topic| &topic.name);
    let order = |span: &Span| (topic(span), span.0, span.1.start);
    inputs.sort_by_cached_key(|input| (input.group.clone(), order(&input.span)));
    inputs.dedup_by(|next, it| {
        it.moved.or(next.moved).is_none() && it.group == next.group && join(&mut it.span, &next.span)
    });
    outputs.sort_by_cached_key(order);
    outputs.dedup_by(|next, span| join(span, next));
    let range = |span: &Span| {
        let (first, last) = (span.1.clone().next(), span.1.clone().next_back());
        json!({ "topic": topic(span), "partition": span.0.partition, "first_offset": first, "last_offset": last })
    };
    row["inputs"] = list(&inputs, shown, |input| {
        let (mut item, (previous, offset)) = (range(&input.span), input.moved.unzip());
        item["group"] = json!(short(&input.group));
        item["previous_offset"] = json!(previous);
        item["offset"] = json!(offset);
        item
    });
    row["outputs"] = list(&outputs, shown, range);
    row["is_partial"] = json!(is_partial);
}

/// Extends a span by the next one, if that follows it at once.
fn join((of, offsets): &mut Span, next: &Span) -> bool {
    let follows = *of == next.0 && offsets.end == next.1.start;
    if follows {
        offsets.end = next.1.end;
    }
    follows
}

fn list<T>(all: &[T], shown: &Range<usize>, row: impl FnMut(&T) -> Value) -> Value {
    json!({ "count": all.len(), "rows": Vec::from_iter(all.iter().take(shown.end).skip(shown.start).map(row)) })
}
