//! Runs futures in virtual time, in an order that depends only on what they do.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

/// The agent that a task belongs to; `None` for servers and the network.
pub type Owner = Option<usize>;

type Task = Pin<Box<dyn Future<Output = ()>>>;

#[derive(Default)]
pub struct Executor {
    now_ms: Cell<u64>,
    serial: Cell<u64>,
    tasks: RefCell<BTreeMap<u64, (Owner, Task)>>,
    timers: RefCell<BTreeMap<(u64, u64), Waker>>,
    woken: Arc<Mutex<BTreeSet<u64>>>,
    pub frozen: RefCell<BTreeSet<usize>>,
}

struct TaskWaker(u64, Arc<Mutex<BTreeSet<u64>>>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.1.lock().unwrap().insert(self.0);
    }
}

impl Executor {
    pub fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }

    pub fn next_serial(&self) -> u64 {
        self.serial.replace(self.serial.get() + 1)
    }

    pub fn spawn(&self, owner: Owner, task: impl Future<Output = ()> + 'static) {
        let id = self.next_serial();
        self.tasks.borrow_mut().insert(id, (owner, Box::pin(task)));
        self.woken.lock().unwrap().insert(id);
    }

    pub fn kill(&self, doomed: impl Fn(Owner) -> bool) {
        self.tasks
            .borrow_mut()
            .retain(|_, (owner, _)| !doomed(*owner));
    }

    pub async fn sleep(&self, ms: u64) {
        let key = (self.now_ms() + ms, self.next_serial());
        poll_fn(|context| {
            if self.now_ms() >= key.0 {
                return Poll::Ready(());
            }
            self.timers
                .borrow_mut()
                .insert(key, context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    pub fn run_until(&self, end_ms: u64) {
        loop {
            while self.poll_one() {}
            let next = self
                .timers
                .borrow_mut()
                .first_entry()
                .filter(|it| it.key().0 <= end_ms)
                .map(|it| it.remove_entry());
            let Some(((at, _), waker)) = next else { break };
            self.now_ms.set(at);
            waker.wake();
        }
        self.now_ms.set(end_ms);
    }

    fn poll_one(&self) -> bool {
        let is_frozen = |id: &u64| {
            let owner = self.tasks.borrow().get(id).and_then(|(owner, _)| *owner);
            owner.is_some_and(|owner| self.frozen.borrow().contains(&owner))
        };
        let next = self
            .woken
            .lock()
            .unwrap()
            .iter()
            .copied()
            .find(|id| !is_frozen(id));
        let Some(id) = next else { return false };
        self.woken.lock().unwrap().remove(&id);
        let taken = self.tasks.borrow_mut().remove(&id);
        if let Some((owner, mut task)) = taken {
            let waker = Waker::from(Arc::new(TaskWaker(id, Arc::clone(&self.woken))));
            if task
                .as_mut()
                .poll(&mut Context::from_waker(&waker))
                .is_pending()
            {
                self.tasks.borrow_mut().insert(id, (owner, task));
            }
        }
        true
    }
}
