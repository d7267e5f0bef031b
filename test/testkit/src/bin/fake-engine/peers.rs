//! The peer protocol: heartbeats, votes and replication.
//!
//! Invariant: the state lock is never held during a request to a peer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::client;
use super::files::Peer;
use super::records::Record;
use super::state::{Engine, State};

/// Time between two heartbeats of a leader.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for responses from peers.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Base election timeout. Each member adds a delay that depends on its ordinal.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(800);

/// Runs heartbeats and elections. Never returns.
pub fn tick(engine: &Arc<Engine>) {
    loop {
        std::thread::sleep(HEARTBEAT_INTERVAL);
        let (leads, is_election_due) = {
            let state = engine.state();
            let timeout = ELECTION_TIMEOUT + Duration::from_millis(u64::from(state.ordinal) * 300);
            let timed_out = Instant::now().duration_since(state.last_contact) > timeout;
            (
                state.leads,
                state.is_member() && timed_out && !engine.config.led,
            )
        };
        if leads {
            lead(engine);
        } else if is_election_due {
            run_election(engine);
        }
    }
}

/// Sends heartbeats and missing writes. If a quorum is required and lost, the leader steps down.
fn lead(engine: &Arc<Engine>) {
    let reached = replicate(engine);
    let mut state = engine.state();
    let majority = state.cluster.members.len() / 2 + 1;
    if reached >= majority || !engine.config.quorum {
        state.last_contact = Instant::now();
    } else if Instant::now().duration_since(state.last_contact) > ELECTION_TIMEOUT {
        eprintln!("no majority: stepping down");
        state.leads = false;
        state.leader = None;
    }
}

/// Replicates the log and returns how many members confirmed it, including the leader.
pub fn replicate(engine: &Arc<Engine>) -> usize {
    let (peers, own) = {
        let state = engine.state();
        (others(&state), state.cluster.member.clone())
    };
    let members = peers.len() + 1;
    let requests = peers.into_iter().map(|peer| {
        let (engine, own) = (Arc::clone(engine), own.clone());
        move || catch_up(&engine, &peer, &own).is_some()
    });
    count(members, requests)
}

/// Whether every other member responds to a request.
pub fn all_reachable(engine: &Arc<Engine>) -> bool {
    let peers = others(&engine.state());
    peers
        .iter()
        .all(|peer| client::send_command(&peer.address, &engine.secret, "ROLE").is_ok())
}

/// Sends requests in parallel and counts the successes, including this member. Returns on a
/// majority, the last response or the timeout, so an unreachable minority causes no delay.
fn count<F: FnOnce() -> bool + Send + 'static>(
    members: usize,
    requests: impl Iterator<Item = F>,
) -> usize {
    let (sender, answers) = std::sync::mpsc::channel();
    for send_command in requests {
        let sender = sender.clone();
        std::thread::spawn(move || {
            // The receiver is dropped once counting has finished.
            let _late = sender.send(send_command());
        });
    }
    drop(sender);
    let deadline = Instant::now() + TIMEOUT;
    let mut yes = 1;
    while yes * 2 <= members {
        match answers.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(answer) => yes += usize::from(answer),
            Err(_) => break,
        }
    }
    yes
}

fn others(state: &State) -> Vec<Peer> {
    state
        .cluster
        .members
        .values()
        .filter(|peer| peer.member != state.cluster.member)
        .cloned()
        .collect()
}

/// Sends a peer its missing writes one by one. Returns `None` if the peer did not catch up.
fn catch_up(engine: &Engine, peer: &Peer, own: &str) -> Option<()> {
    let mut offset = engine.state().records.offset();
    // The next heartbeat resumes the transfer. Without a deadline, threads would pile up and
    // duplicate work.
    let deadline = Instant::now() + TIMEOUT * 2;
    loop {
        let (message, goal) = {
            let state = engine.state();
            if !state.leads || Instant::now() > deadline {
                return None;
            }
            let record = state.records.after(offset);
            let message = json!({
                "term": state.cluster.term, "leader": own, "members": state.cluster.members,
                "version": state.cluster.version, "uid": state.cluster.uid,
                "offset": offset, "offsetTerm": state.records.term_at(offset), "record": record,
                "newest": state.records.offset(),
            });
            (message, state.records.offset())
        };
        let answer =
            client::send_command(&peer.address, &engine.secret, &format!("APPEND {message}"))
                .ok()?;
        let (word, number) = answer.split_once(' ')?;
        let number: u64 = number.parse().ok()?;
        match word {
            "HOLDS" if number >= goal => return Some(()),
            "HOLDS" | "LACKS" => offset = number,
            "TERM" => {
                let mut state = engine.state();
                if number > state.cluster.term && !engine.config.led {
                    state.step_down(number);
                }
                return None;
            }
            _ => return None,
        }
    }
}

/// Handles an `APPEND` message from the leader.
pub fn accept(state: &mut State, message: &Value, led: bool) -> std::io::Result<String> {
    let number = |field: &str| message[field].as_u64().unwrap_or_default();
    let term = number("term");
    let uid = message["uid"].as_str().unwrap_or_default();
    if state.cluster.retired || (!state.cluster.uid.is_empty() && state.cluster.uid != uid) {
        return Ok("ERR no member of this cluster".to_owned());
    }
    if term < state.cluster.term {
        return Ok(format!("TERM {}", state.cluster.term));
    }
    let newer = term > state.cluster.term;
    if newer || state.cluster.uid.is_empty() {
        state.cluster.term = term;
        if newer {
            state.cluster.voted_for = None;
        }
        uid.clone_into(&mut state.cluster.uid);
        state.save()?;
    }
    if newer || !led {
        state.leads = false;
    }
    state.leader = message["leader"].as_str().map(str::to_owned);
    state.last_contact = Instant::now();
    let answer = append(state, message)?;
    // A new member adopts the member list only after catching up. Two new members are a majority of
    // three, and could otherwise elect a leader that lacks earlier writes.
    let newest: u64 = serde_json::from_value(message["newest"].clone())?;
    let is_caught_up = state.is_member() || state.records.offset() >= newest;
    if is_caught_up && (newer || number("version") > state.cluster.version) {
        state.cluster.version = number("version");
        state.cluster.members = serde_json::from_value(message["members"].clone())?;
        state.save()?;
    }
    Ok(answer)
}

/// Appends the write in `message` if the local log matches the leader's up to that offset.
fn append(state: &mut State, message: &Value) -> std::io::Result<String> {
    let number = |field: &str| message[field].as_u64().unwrap_or_default();
    let offset = number("offset");
    if state.records.offset() < offset {
        return Ok(format!("LACKS {}", state.records.offset()));
    }
    if state.records.term_at(offset) != number("offsetTerm") {
        let shared = offset.saturating_sub(1);
        state.records.truncate(shared)?;
        return Ok(format!("LACKS {shared}"));
    }
    if message["record"].is_null() {
        return Ok(format!("HOLDS {offset}"));
    }
    let record: Record = serde_json::from_value(message["record"].clone())?;
    if state.records.offset() > offset && state.records.term_at(offset + 1) != record.term {
        state.records.truncate(offset)?;
    }
    if state.records.offset() == offset {
        state.records.append(record)?;
    }
    Ok(format!("HOLDS {}", offset + 1))
}

/// Runs a pre-vote and then an election. The pre-vote prevents a member that cannot win from
/// raising the term and deposing the leader.
fn run_election(engine: &Arc<Engine>) {
    let ballot = |state: &State, term: u64| {
        let offset = state.records.offset();
        json!({"term": term, "candidate": state.cluster.member, "uid": state.cluster.uid,
            "offset": offset, "offsetTerm": state.records.term_at(offset)})
    };
    let question = {
        let mut state = engine.state();
        state.last_contact = Instant::now();
        state.leader = None;
        ballot(&state, state.cluster.term + 1)
    };
    if !wins(engine, &format!("WOULD {question}")) {
        return;
    }
    let (message, term) = {
        let mut state = engine.state();
        state.cluster.term += 1;
        state.cluster.voted_for = Some(state.cluster.member.clone());
        if let Err(error) = state.save() {
            eprintln!("cannot persist the term: {error}");
            return;
        }
        (ballot(&state, state.cluster.term), state.cluster.term)
    };
    let elected = wins(engine, &format!("VOTE {message}"));
    let mut state = engine.state();
    if elected && state.cluster.term == term {
        eprintln!("elected in term {term}");
        state.leads = true;
        state.leader = Some(state.cluster.member.clone());
        state.last_contact = Instant::now();
    }
}

/// Sends the vote request `question` to all peers. Returns whether a majority, including this
/// member, grants it.
fn wins(engine: &Arc<Engine>, question: &str) -> bool {
    let peers = others(&engine.state());
    let members = peers.len() + 1;
    let requests = peers.into_iter().map(|peer| {
        let (engine, question) = (Arc::clone(engine), question.to_owned());
        move || {
            client::send_command(&peer.address, &engine.secret, &question)
                .is_ok_and(|answer| answer == "YES")
        }
    });
    count(members, requests) * 2 > members
}

/// Whether the candidate belongs to this cluster and has a recent enough term and log.
fn is_eligible(state: &State, message: &Value) -> bool {
    let number = |field: &str| message[field].as_u64().unwrap_or_default();
    let candidate = message["candidate"].as_str().unwrap_or_default();
    // A new member has no member list yet, but the member that it replicates from may need its
    // vote.
    let is_known_candidate =
        state.cluster.members.is_empty() || state.cluster.id_of(candidate).is_some();
    let known = is_known_candidate && message["uid"] == *state.cluster.uid;
    let own_offset = state.records.offset();
    let own = (state.records.term_at(own_offset), own_offset);
    known && number("term") >= state.cluster.term && (number("offsetTerm"), number("offset")) >= own
}

/// Handles a pre-vote request. The vote is denied while a leader is active.
pub fn would_vote(state: &State, message: &Value) -> String {
    let timed_out =
        !state.leads && Instant::now().duration_since(state.last_contact) > ELECTION_TIMEOUT;
    let leaderless = state.leader.is_none() && !state.leads;
    if (timed_out || leaderless) && is_eligible(state, message) {
        "YES".to_owned()
    } else {
        "NO".to_owned()
    }
}

/// Handles a vote request.
pub fn vote(state: &mut State, message: &Value) -> std::io::Result<String> {
    let term = message["term"].as_u64().unwrap_or_default();
    let candidate = message["candidate"].as_str().unwrap_or_default();
    if !is_eligible(state, message) {
        return Ok("NO".to_owned());
    }
    if term > state.cluster.term {
        state.step_down(term);
    }
    if state
        .cluster
        .voted_for
        .as_deref()
        .is_some_and(|voted| voted != candidate)
    {
        return Ok("NO".to_owned());
    }
    state.cluster.voted_for = Some(candidate.to_owned());
    state.last_contact = Instant::now();
    state.save()?;
    Ok("YES".to_owned())
}
