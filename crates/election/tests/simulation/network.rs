//! The network loses, delays and duplicates messages.

use backlot_election::{MemberId, Message, Millis};

use crate::world::{Event, World};

impl World {
    pub fn send(&mut self, from: usize, to: MemberId, message: &Message, disk_delay: Millis) {
        let Some(to) = self.route(from, to) else {
            return;
        };
        let faulty = self.now < self.faults_until;
        if self.cut.contains(&(from, to)) || faulty && self.random.percent(2) {
            return;
        }
        let from = self.members[from].id;
        let copies = if faulty && self.random.percent(2) {
            2
        } else {
            1
        };
        for _ in 0..copies {
            let late = faulty && self.random.percent(2);
            let delay = disk_delay + self.random.between(1, if late { 3_000 } else { 4 });
            let message = message.clone();
            self.after(delay, Event::Deliver { to, from, message });
        }
    }

    /// Returns the index of the member that a connection from `from` to `to` reaches. If two
    /// members have the ID `to`, even-numbered senders reach the first and odd-numbered senders the
    /// second.
    fn route(&self, from: usize, to: MemberId) -> Option<usize> {
        let mut matching = (0..self.members.len()).filter(|index| self.members[*index].id == to);
        if from.is_multiple_of(2) {
            matching.next()
        } else {
            matching.next_back()
        }
    }
}
