//! A handler runs once for each message, even if connections break or owners change.

use std::future::ready;

use bytes::Bytes;
use futures_util::future::FutureExt as _;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_message_that_is_sent_again_does_not_run_again_and_finds_its_answer() {
    let world = World::of(2);
    let (ran, go) = waiting_handler(world.ipc(2), false);
    let ipc = world.ipc(1).clone();
    let asked = tokio::spawn(async move { ipc.request::<u64>(shard(2), "wait", &()).await });
    until("it runs", || ran.load(Ordering::SeqCst) == 1).await;

    // The connection breaks while the handler runs, and again between its end and its answer.
    world.network.cut(address(NodeId(1)), address(NodeId(2)));
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.network.partition(address(NodeId(1)), address(NodeId(2)));
    go.notify_one();
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(!asked.is_finished());
    world.network.heal_all();

    assert_eq!(asked.await.unwrap(), Ok(7));
    assert_eq!(ran.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_an_owner_is_an_error_unless_the_message_may_run_twice() {
    for idempotent in [false, true] {
        let mut world = World::of(3);
        let (ran, _never) = waiting_handler(world.ipc(2), idempotent);
        let (again, go) = waiting_handler(world.ipc(3), idempotent);
        // The sender decides by its own handler whether a message may run twice.
        let _ = waiting_handler(world.ipc(1), idempotent);
        go.notify_one();
        let ipc = world.ipc(1).clone();
        let asked = tokio::spawn(async move { ipc.request::<u64>(shard(2), "wait", &()).await });
        until("it runs", || ran.load(Ordering::SeqCst) == 1).await;

        world.network.kill(address(NodeId(2)));
        // The killed node's transport still exists in this process, and must not dial.
        world.nodes[&NodeId(2)].1.stop().await;
        world.lose(NodeId(2));
        world.give(ShardId(2), NodeId(3));

        let answer = asked.await.unwrap();
        if idempotent {
            assert_eq!((answer, again.load(Ordering::SeqCst)), (Ok(7), 1));
        } else {
            assert_eq!(answer, Err(IpcError::OwnerLost { may_have_run: true }));
            assert_eq!(again.load(Ordering::SeqCst), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn answered_messages_are_not_remembered() {
    let world = World::of(2);
    world.greeters();
    for _ in 0..100 {
        let _: String = world.ipc(1).request(shard(2), "greet", &"hello").await.unwrap();
        let _: String = world.ipc(2).request(shard(2), "greet", &"hello").await.unwrap();
    }
    let all = world.ipc(1).broadcast_request::<String>("greet", &"hello").await.unwrap();
    assert_eq!(all.answers.len(), 4);

    until("nothing is remembered", || world.remembered() == 0).await;
}

/// The restarted node has forgotten the message. Only the sender knows that it may have run.
#[tokio::test(start_paused = true)]
async fn a_restarted_owner_does_not_run_messages_from_before_its_restart() {
    let world = World::of(2);
    let ran = world.greeters();
    let late = route::ReceiverEpoch::Shard(Epoch::default());
    let mut request = wire::RequestFrame {
        id: MessageId(Uuid::from_u128(7)),
        kind: MessageKind::Request,
        event: "greet",
        sender: None,
        sent_at: apolo_base::model::UnixMillis(0),
        left_ms: 1_000,
        receivers: vec![],
        data: wire::Json(b"null"),
    };
    let transport = world.nodes[&NodeId(1)].1.clone();
    let receiver = Receiver::Shard(ShardId(2));

    for (earlier_boot, failure) in [
        (None, Failure::Moved),
        (Some(BootEpoch(1)), Failure::Moved),
        (Some(BootEpoch(0)), Failure::Forgotten),
    ] {
        request.receivers = vec![wire::Address { receiver, epoch: late, earlier_boot }];
        let mut stream = transport.open(NodeId(2), Protocol::Ipc, PATIENCE).await.unwrap();
        stream.send(&wire::encode(&request), PATIENCE).await.unwrap();
        let frame = stream.receive(PATIENCE).await.unwrap().unwrap();
        let reply: wire::ReplyFrame<'_> = wire::decode(&frame).unwrap();
        assert_eq!(reply.answer, Err(failure), "{earlier_boot:?}");
    }
    assert_eq!(ran.load(Ordering::SeqCst), 0);
}

/// Breaks the connection between the nodes 1 and 2 without telling either, as a failed switch does.
async fn break_link(world: &World) {
    world.network.partition(address(NodeId(1)), address(NodeId(2)));
    tokio::time::sleep(Duration::from_secs(4)).await;
}

fn move_to_3(world: &mut World) {
    world.take(ShardId(2));
    world.give(ShardId(2), NodeId(3));
}

#[tokio::test(start_paused = true)]
async fn a_former_owner_that_ran_a_message_answers_it_after_its_shard_has_moved() {
    let mut world = World::of(3);
    let (ran, go) = waiting_handler(world.ipc(2), false);
    let (again, _never) = waiting_handler(world.ipc(3), false);
    let ipc = world.ipc(1).clone();
    let asked = tokio::spawn(async move { ipc.request::<u64>(shard(2), "wait", &()).await });
    until("it runs", || ran.load(Ordering::SeqCst) == 1).await;
    break_link(&world).await;
    go.notify_one();
    move_to_3(&mut world);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!asked.is_finished());

    world.network.heal_all();

    assert_eq!(asked.await.unwrap(), Ok(7));
    assert_eq!((ran.load(Ordering::SeqCst), again.load(Ordering::SeqCst)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_message_that_never_reached_a_former_owner_runs_at_the_next_one() {
    let mut world = World::of(3);
    let ran = world.greeters();
    let ipc = world.ipc(1).clone();
    let _: String = ipc.request(shard(2), "greet", &"first").await.unwrap();
    // The message goes into a connection that still seems to work.
    world.network.partition(address(NodeId(1)), address(NodeId(2)));
    let asked =
        tokio::spawn(async move { ipc.request::<String>(shard(2), "greet", &"hello").await });
    break_link(&world).await;
    move_to_3(&mut world);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!asked.is_finished());

    world.network.heal_all();

    assert_eq!(asked.await.unwrap().unwrap(), "hello, shard 2 on 3");
    assert_eq!(ran.load(Ordering::SeqCst), 2);
}

/// It does not matter whether the former owner has run the message.
#[tokio::test(start_paused = true)]
async fn an_idempotent_message_goes_to_the_next_owner_if_the_former_is_out_of_reach() {
    let mut world = World::of(3);
    let (ran, _never) = waiting_handler(world.ipc(2), true);
    let (again, go) = waiting_handler(world.ipc(3), true);
    let _ = waiting_handler(world.ipc(1), true);
    go.notify_one();
    let ipc = world.ipc(1).clone();
    let asked = tokio::spawn(async move { ipc.request::<u64>(shard(2), "wait", &()).await });
    until("it runs", || ran.load(Ordering::SeqCst) == 1).await;

    break_link(&world).await;
    move_to_3(&mut world);

    assert_eq!(asked.await.unwrap(), Ok(7));
    assert_eq!(again.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_former_owner_that_has_restarted_is_not_asked() {
    let mut world = World::of(3);
    let (ran, _never) = waiting_handler(world.ipc(2), false);
    let (again, _never_either) = waiting_handler(world.ipc(3), false);
    let ipc = world.ipc(1).clone();
    let asked = tokio::spawn(async move { ipc.request::<u64>(shard(2), "wait", &()).await });
    until("it runs", || ran.load(Ordering::SeqCst) == 1).await;
    break_link(&world).await;

    let node = NodeId(2);
    let boot = BootEpoch(2);
    world.apply(Command::StartNode { node, name: node.to_string(), boot });

    assert_eq!(asked.await.unwrap(), Err(IpcError::OwnerLost { may_have_run: true }));
    assert_eq!(again.load(Ordering::SeqCst), 0);
}

/// A sender that reads too slowly ends its stream without a confirmation, and asks again.
#[tokio::test(start_paused = true)]
async fn a_message_is_remembered_until_its_sender_confirms_the_answer() {
    let world = World::of(2);
    let ran = world.greeters();
    let transport = world.nodes[&NodeId(1)].1.clone();
    let receiver = Receiver::Shard(ShardId(2));
    let epoch = world.states.borrow().shards()[&ShardId(2)].epoch().unwrap();
    let request = wire::RequestFrame {
        id: MessageId(Uuid::from_u128(7)),
        kind: MessageKind::Request,
        event: "greet",
        sender: None,
        sent_at: apolo_base::model::UnixMillis(0),
        left_ms: 60_000,
        receivers: vec![wire::Address {
            receiver,
            epoch: route::ReceiverEpoch::Shard(epoch),
            earlier_boot: Some(BootEpoch(1)),
        }],
        data: wire::Json(b"\"hello\""),
    };
    for _ in 0..3 {
        let mut stream = transport.open(NodeId(2), Protocol::Ipc, PATIENCE).await.unwrap();
        stream.send(&wire::encode(&request), PATIENCE).await.unwrap();
        let frame = stream.receive(PATIENCE).await.unwrap().unwrap();
        let reply: wire::ReplyFrame<'_> = wire::decode(&frame).unwrap();
        assert!(reply.answer.is_ok());
        stream.refuse(apolo_consensus::transport::StreamRefused::Late);
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!((ran.load(Ordering::SeqCst), world.remembered()), (1, 1));
    }

    let mut stream = transport.open(NodeId(2), Protocol::Ipc, PATIENCE).await.unwrap();
    stream.send(&wire::encode(&request), PATIENCE).await.unwrap();
    stream.receive(PATIENCE).await.unwrap().unwrap();
    stream.finish();

    until("it is forgotten", || world.remembered() == 0).await;
    assert_eq!(ran.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_handler_is_cancelled_when_its_sender_gives_up_after_sending_the_request_again() {
    let world = World::of(2);
    let (sent, mut seen) = tokio::sync::mpsc::unbounded_channel();
    world.ipc(2).register_handler("wait", move |call: Call, (): ()| {
        sent.send(call).unwrap();
        std::future::pending::<Result<(), _>>()
    });
    let ipc = world.ipc(1).clone();
    let asked = tokio::spawn(async move { ipc.request::<()>(shard(2), "wait", &()).await });
    let call = seen.recv().await.unwrap();
    break_link(&world).await;
    world.network.heal_all();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!call.cancelled.is_cancelled(), "its sender still waits");

    asked.abort();

    timeout(PATIENCE, call.cancelled.cancelled()).await.expect("it is told");
}

/// The handler has not run, and there may be room later.
#[tokio::test(start_paused = true)]
async fn a_message_that_had_no_room_is_not_remembered_and_runs_when_it_is_sent_again() {
    let world = World::of(2);
    let tried = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&tried);
    world.ipc(2).handlers().route("full".to_owned(), false, move |_, _| {
        let has_room = counted.fetch_add(1, Ordering::SeqCst) >= 2;
        let answer = if has_room { Ok(Bytes::from("7")) } else { Err(Failure::Overloaded) };
        ready(answer).boxed()
    });

    let answer: u64 = world.ipc(1).request(shard(2), "full", &()).await.unwrap();

    assert_eq!((answer, tried.load(Ordering::SeqCst)), (7, 3));
}
