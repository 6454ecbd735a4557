//! How a partition's owner notifies readers on any core of a change.
//!
//! A read carries a [`Notifier`], which the owner registers before it reads the partition. The next change consumes the
//! notifier: it adds the partition to the [`Subscriber`]'s list of changes, and wakes the subscriber if it is waiting.
//! So a partition without readers costs its owner nothing, and unsubscribing needs no message.
//!
//! **Invariant:** the result of a read is current until its partition is in the list of changes.
//!
//! **Invariant:** every change that a consumer could see calls `Partition::notify_consumers`. The cluster simulation
//! checks this after each step.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Poll, Waker};

use ringmain_base::sync::lock;

/// A subscriber's index for one of its partitions.
pub(crate) type Slot = usize;

/// Clones share the subscriber. Only one task at a time may wait on it.
#[derive(Debug, Clone, Default)]
pub struct Subscriber(Arc<Mutex<Changes>>);

#[derive(Debug, Default)]
struct Changes {
    slots: Vec<Slot>,
    waker: Option<Waker>,
    /// Incremented by each [`Subscriber::interrupt`].
    generation: u64,
    is_fetching: bool,
}

/// Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription {
    _target: Arc<(Subscriber, Slot)>,
}

/// The owner's end of a [`Subscription`].
#[derive(Debug, Clone)]
pub struct Notifier(Weak<(Subscriber, Slot)>);

impl Subscriber {
    pub fn subscribe(&self, slot: Slot) -> (Subscription, Notifier) {
        let target = Arc::new((self.clone(), slot));
        let notifier = Notifier(Arc::downgrade(&target));
        (Subscription { _target: target }, notifier)
    }

    /// Empties the list of changes. `visit` runs under the lock.
    pub(crate) fn take_changes(&self, visit: impl FnMut(Slot)) {
        lock(&self.0).slots.drain(..).for_each(visit);
    }

    /// See [`Subscriptions::notify_next`].
    pub fn set_fetching(&self, is_fetching: bool) {
        lock(&self.0).is_fetching = is_fetching;
    }

    /// Resolves when there are changes, or on an interrupt. Yields the slot whose owner woke the task, if it slept.
    pub async fn changed(&self) -> Option<Slot> {
        let mut wait = Wait(self, None);
        poll_fn(|context| {
            let mut changes = lock(&self.0);
            let is_interrupted = wait.1.is_some_and(|it| it != changes.generation);
            if is_interrupted || !changes.slots.is_empty() {
                return Poll::Ready(wait.1.take().and(changes.slots.first().copied()));
            }
            wait.1 = Some(changes.generation);
            changes.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Ends the wait that is in progress.
    pub(crate) fn interrupt(&self) {
        let mut changes = lock(&self.0);
        changes.generation += 1;
        let waker = changes.waker.take();
        drop(changes);
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Removes the waker that a cancelled wait left behind, if the generation is unchanged.
struct Wait<'a>(&'a Subscriber, Option<u64>);

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if let Some(generation) = self.1 {
            let mut changes = lock(&self.0.0);
            if changes.generation == generation {
                changes.waker = None;
            }
        }
    }
}

impl Notifier {
    /// Returns whether the subscriber [is fetching](Subscriber::set_fetching).
    pub(crate) fn notify(self) -> bool {
        let Some(target) = self.0.upgrade() else {
            return false;
        };
        let (subscriber, slot) = &*target;
        let mut changes = lock(&subscriber.0);
        changes.slots.push(*slot);
        let (waker, is_fetching) = (changes.waker.take(), changes.is_fetching);
        drop(changes);
        waker.into_iter().for_each(Waker::wake);
        is_fetching
    }

    fn is_subscribed(&self) -> bool {
        self.0.strong_count() > 0
    }
}

/// The notifiers of one partition, oldest first, on its owner's core. Dropping them notifies all.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions(RefCell<VecDeque<Notifier>>);

impl Subscriptions {
    pub fn add(&self, notifier: Notifier) {
        let mut notifiers = self.0.borrow_mut();
        if notifiers.len() == notifiers.capacity() {
            notifiers.retain(Notifier::is_subscribed);
            // Reserve as much again, so that the cleanup takes amortized constant time.
            let count = notifiers.len();
            notifiers.reserve(count);
        }
        notifiers.push_back(notifier);
    }

    pub fn is_empty(&self) -> bool {
        let mut notifiers = self.0.borrow_mut();
        while notifiers.pop_front_if(|it| !it.is_subscribed()).is_some() {}
        notifiers.is_empty()
    }

    pub fn notify_all(&self) {
        while let Some(notifier) = self.pop() {
            notifier.notify();
        }
    }

    /// Notifies subscribers up to the first one that is fetching, for records that only one reader gets. That
    /// subscriber must either read the partition or cause another call of this function.
    pub(crate) fn notify_next(&self) {
        while self.pop().is_some_and(|it| !it.notify()) {}
    }

    fn pop(&self) -> Option<Notifier> {
        self.0.borrow_mut().pop_front()
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::task::{Context, Wake};

    use super::*;

    #[derive(Default)]
    struct Wakeups(AtomicUsize);

    impl Wake for Wakeups {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    fn subscribe(subscriber: &Subscriber, slot: Slot, to: &Subscriptions) -> Subscription {
        let (subscription, notifier) = subscriber.subscribe(slot);
        to.add(notifier);
        subscription
    }

    fn changes(subscriber: &Subscriber) -> Vec<Slot> {
        let mut slots = Vec::new();
        subscriber.take_changes(|it| slots.push(it));
        slots
    }

    #[test]
    fn many_changes_wake_a_subscriber_once_and_list_each_partition_once() {
        let (subscriber, wakeups) = (Subscriber::default(), Arc::new(Wakeups::default()));
        let partitions: [Subscriptions; 3] = Default::default();
        let _kept = [0, 1, 2].map(|it| subscribe(&subscriber, it, &partitions[it]));
        let waker = Waker::from(Arc::clone(&wakeups));
        let (mut context, mut changed) = (Context::from_waker(&waker), pin!(subscriber.changed()));
        assert!(changed.as_mut().poll(&mut context).is_pending());
        for index in [2, 0, 2, 0] {
            partitions[index].notify_all();
        }
        assert_eq!(wakeups.0.load(Relaxed), 1);
        assert_eq!(changed.poll(&mut context), Poll::Ready(Some(2)));
        assert_eq!(changes(&subscriber), [2, 0]);
        drop(partitions);
        assert_eq!(changes(&subscriber), [1]);
    }

    #[test]
    fn an_interrupted_wait_leaves_the_next_one_its_waker() {
        let (subscriber, wakeups) = (Subscriber::default(), Arc::new(Wakeups::default()));
        let waker = Waker::from(Arc::clone(&wakeups));
        let mut context = Context::from_waker(&waker);
        let (mut first, second) = (Box::pin(subscriber.changed()), pin!(subscriber.changed()));
        assert!(first.as_mut().poll(&mut context).is_pending());
        subscriber.interrupt();
        assert!(second.poll(&mut context).is_pending());
        drop(first);
        let (_kept, notifier) = subscriber.subscribe(0);
        notifier.notify();
        assert_eq!(wakeups.0.load(Relaxed), 2);
    }

    #[test]
    fn ended_subscriptions_of_an_idle_partition_do_not_pile_up() {
        let (subscriber, partition) = (Subscriber::default(), Subscriptions::default());
        let _kept = subscribe(&subscriber, 7, &partition);
        (0..10_000).for_each(|it| drop(subscribe(&subscriber, it, &partition)));
        assert!(partition.0.borrow().capacity() <= 8);
        partition.notify_all();
        assert_eq!(changes(&subscriber), [7]);
    }

    #[test]
    fn a_notification_for_one_passes_over_subscribers_that_are_not_fetching() {
        let (members, queue) = (<[Subscriber; 3]>::default(), Subscriptions::default());
        let _kept = members.each_ref().map(|it| subscribe(it, 0, &queue));
        members[1..].iter().for_each(|it| it.set_fetching(true));
        queue.notify_next();
        assert_eq!(members.each_ref().map(|it| changes(it).len()), [1, 1, 0]);
    }

    #[test]
    fn no_notification_from_another_thread_is_lost() {
        let (sender, notifiers) = std::sync::mpsc::channel();
        let owner = std::thread::spawn(|| notifiers.into_iter().map(Notifier::notify).count());
        let subscriber = Subscriber::default();
        for slot in 0..5_000 {
            let (_kept, notifier) = subscriber.subscribe(slot);
            sender.send(notifier).unwrap();
            futures_lite::future::block_on(subscriber.changed());
            assert_eq!(changes(&subscriber), [slot]);
        }
        drop(sender);
        assert_eq!(owner.join().unwrap(), 5_000);
    }
}
