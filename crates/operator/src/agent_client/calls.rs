//! Calls of one member. A member that is slow or hangs holds up nobody who works on other databases:
//! a reconcile goes on without its answer, and the next one has it.

use std::collections::HashMap;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::agent_client::connection::CallError;

/// Time that a reconcile waits for an answer.
const PATIENCE: Duration = Duration::from_millis(100);
/// Time for which a late answer is kept for who asks the same again.
const KEPT: Duration = Duration::from_secs(10);

type Answer = Result<Value, CallError>;

/// A call that took too long.
enum LateCall {
    UnderWay,
    Answered { at: Instant, answer: Answer },
}

/// By what was asked.
type Late = HashMap<String, LateCall>;

/// Calls of one member that took too long.
#[derive(Clone, Default)]
pub(crate) struct Calls(Arc<Mutex<Late>>);

impl Calls {
    fn lock(&self) -> MutexGuard<'_, Late> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The answer to `question`, if it is there soon; `news` is called when a late one has come, which is
    /// given `once` or for a while. A member that owes an answer is asked for nothing else.
    pub(crate) async fn ask(
        &self,
        question: String,
        once: bool,
        call: impl Future<Output = Answer> + Send + 'static,
        news: impl FnOnce() + Send + 'static,
    ) -> Answer {
        {
            let mut late = self.lock();
            late.retain(|_, call| match call {
                LateCall::UnderWay => true,
                LateCall::Answered { at, .. } => at.elapsed() < KEPT,
            });
            if let Some(LateCall::Answered { answer, .. }) = late.get(&question) {
                let answer = answer.clone();
                if once {
                    late.remove(&question);
                }
                return answer;
            }
            if late.values().any(|call| matches!(call, LateCall::UnderWay)) {
                return Err(CallError::Late);
            }
        }
        let mut call = Box::pin(call);
        if let Ok(answer) = timeout(PATIENCE, &mut call).await {
            return answer;
        }
        self.lock().insert(question.clone(), LateCall::UnderWay);
        let calls = self.clone();
        tokio::spawn(async move {
            let answer = call.await;
            let at = Instant::now();
            calls
                .lock()
                .insert(question, LateCall::Answered { at, answer });
            news();
        });
        Err(CallError::Late)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_holds_nobody_up_and_is_there_for_the_next() {
        let (calls, news) = (Calls::default(), Arc::new(AtomicUsize::new(0)));
        let ask = async |question: &str, once, seconds| {
            let (began, told) = (Instant::now(), Arc::clone(&news));
            let answer = question.to_uppercase();
            let call = async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(Value::from(answer))
            };
            let tell = move || {
                told.fetch_add(1, Ordering::Relaxed);
            };
            let answer = calls.ask(question.to_owned(), once, call, tell).await;
            assert!(began.elapsed() <= PATIENCE);
            answer.ok()
        };
        assert_eq!(ask("a", false, 0).await, Some("A".into()));
        for once in [false, true] {
            assert_eq!(ask("a", once, 5).await, None);
            assert_eq!(ask("b", once, 0).await, None, "it owes an answer");
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(ask("a", once, 5).await, Some("A".into()));
            assert_eq!(ask("b", once, 0).await, Some("B".into()));
            let again = ask("a", once, 5).await;
            assert_eq!(again.is_none(), once);
            tokio::time::sleep(KEPT).await;
        }
        assert_eq!(news.load(Ordering::Relaxed), 3);
    }
}
