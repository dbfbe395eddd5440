//! Measures the longest time in which no client's record is committed.

use std::cell::Cell;
use std::rc::Rc;

use katomic::leader::request::{Request, Response};

use super::super::world::World;
use super::{Client, Session, Tag};

/// It sends nothing, and is a client only to be woken regularly.
#[derive(Debug)]
pub struct Stopwatch {
    batches: usize,
    changed_us: u64,
    longest_ms: Rc<Cell<u64>>,
}

impl Stopwatch {
    /// Starts one, and returns the longest pause so far in milliseconds.
    pub fn start(world: &mut World) -> Rc<Cell<u64>> {
        let longest_ms = Rc::new(Cell::new(0));
        world.add(Box::new(Self { batches: 0, changed_us: world.now_us, longest_ms: longest_ms.clone() }));
        longest_ms
    }
}

impl Client for Stopwatch {
    fn turn(&mut self, world: &mut World, _: &mut Session) {
        self.longest_ms.set(self.longest_ms.get().max((world.now_us - self.changed_us) / 1_000));
        let batches = world.oracle.logs.values().map(Vec::len).sum();
        if std::mem::replace(&mut self.batches, batches) != batches {
            self.changed_us = world.now_us;
        }
    }

    fn answer(&mut self, _: &mut World, _: &mut Session, tag: Tag, _: Request, _: Response) {
        panic!("{tag:?} was never sent");
    }

    fn stop(&mut self) {}

    fn is_idle(&self) -> bool {
        true
    }

    fn restart(&mut self, _: &mut World, _: &mut Session) {}

    fn describe(&self) -> String {
        format!("{self:?}")
    }
}
