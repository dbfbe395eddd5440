//! Between the steps of a walk, the status page must show the records and commits that the load has written.

use serde_json::Value;

use super::load::State;
use super::site::Site;
use super::walk::{Cluster, NO_RECORD};
use crate::harness::http::page_of;
use crate::harness::{found, until};

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the number of a record, if the load writes to its topic. `field` has its offset.
fn number_at(load: &State, place: &Value, field: &str) -> Option<u64> {
    let (_, numbers) = load.written.iter().find(|(of, _)| place["topic"] == of.0 && place["partition"] == of.1)?;
    Some(numbers[place[field].as_u64().unwrap() as usize])
}

/// Each commit of the load has one number, as its records and as its group's offset. Returns it.
fn number_of(load: &State, commit: &Value) -> Option<u64> {
    let ends = |output| ["first_offset", "last_offset"].map(|field| number_at(load, output, field));
    let mut numbers = rows(&commit["outputs"]["rows"]).iter().flat_map(ends).flatten();
    let number = numbers.next()?;
    assert!(number != NO_RECORD && numbers.all(|other| other == number), "the outputs of {commit}");
    assert!(rows(&commit["inputs"]["rows"]).iter().all(|input| input["offset"] == number), "the inputs of {commit}");
    Some(number)
}

impl Site {
    pub fn check_page(&mut self) {
        if self.http.is_empty() || !self.load.lock().is_on {
            return;
        }
        if self.has_acls() {
            for path in ["/v1/overview/entries?index=1", "/v1/overview/records?topic=in"] {
                let ask = || page_of(&self.machines[self.leader()].admin, path).filter(|(status, _)| *status != 503);
                assert_eq!(found("the page responds", ask).0, 403, "{path} needs a login, and no listener takes one");
            }
        } else {
            until("the page shows a new commit and its records", || {
                self.follow_commit(&mut self.load.lock()).is_some()
            });
        }
    }

    /// Returns None if something is not shown, as after a change of leader or a deletion by retention.
    fn follow_commit(&self, load: &mut State) -> Option<()> {
        load.write(1);
        let leader = self.leader();
        let get = |path: &str| self.page(leader, &format!("/v1/overview/{path}"))?.parse::<Value>().ok();
        let listed = get("entries?purged=true")?;
        let numbers = Vec::from_iter(rows(&listed["rows"]).iter().filter_map(|commit| number_of(load, commit)));
        numbers.first().filter(|newest| **newest == load.number)?;
        let mut is_shown = false;
        for ((topic, partition), numbers) in &load.written {
            let place = format!("topic={topic}&partition={partition}");
            let offset = numbers.iter().rposition(|number| *number == load.number).unwrap();
            let commits = get(&format!("entries?{place}&offset={offset}"))?;
            let writer = rows(&commits["rows"]).iter().find(|commit| commit["wrote"] == true)?;
            assert_eq!(number_of(load, writer), Some(load.number));
            let read = get(&format!("records?{place}&limit=20&value_format=text"))?;
            for record in rows(&read["records"]).iter().filter(|record| record["error"].is_null()) {
                let number = record["value"]["text"].as_str().and_then(|text| text.parse().ok());
                assert_eq!(number, number_at(load, record, "offset"), "{record}");
                is_shown |= number == Some(load.number);
            }
        }
        is_shown.then_some(())
    }
}
