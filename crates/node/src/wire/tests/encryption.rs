//! TLS with the cluster's own CA.

use super::*;
use crate::config::Encryption;

const ROW: &[u8] = b"a private row";

fn process(secrets: &[&str], encryption: Encryption) -> Identity {
    let identity = Identity::new(&with_secrets(secrets), PeerRole::Member, "s1").unwrap();
    identity.set_encryption(encryption);
    identity
}

/// Sends a message through a relay, and returns whether the relay could read it.
async fn is_readable(connector: &Identity, accepter: &Identity) -> bool {
    let (listener, address) = listener(accepter.clone()).await;
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relayed = relay.local_addr().unwrap().to_string();
    let seen = tokio::spawn(async move {
        let (mut from, mut back) = relay.accept().await.unwrap().0.into_split();
        let (mut answers, mut to) = TcpStream::connect(address).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut answers, &mut back).await });
        let (mut seen, mut passed) = (Vec::new(), 0);
        while from.read_buf(&mut seen).await.unwrap() > 0 {
            to.write_all(&seen[passed..]).await.unwrap();
            passed = seen.len();
        }
        seen
    });
    let accepting = async { listener.accept().await.unwrap().handshake().await };
    let (connected, accepted) =
        tokio::join!(connect(&relayed, connector, PeerRole::Member, DEADLINE), accepting);
    let ((mut to, _from), (_back, mut other)) =
        (connected.unwrap().split(), accepted.unwrap().split());
    to.send(40, &[ROW]).await.unwrap();
    drop(to);
    assert_eq!(other.next().await.unwrap().unwrap().body, ROW);
    assert!(other.next().await.unwrap().is_none(), "a dropped sender ends its direction");
    seen.await.unwrap().windows(ROW.len()).any(|bytes| bytes == ROW)
}

#[tokio::test]
async fn either_side_can_insist() {
    let [off, on] = [Encryption::Off, Encryption::On].map(|it| process(&["0123456789abcdef"], it));
    assert!(is_readable(&off, &off).await);
    for (connector, accepter) in [(&on, &off), (&off, &on), (&on, &on)] {
        assert!(!is_readable(connector, accepter).await);
    }
}

#[tokio::test]
async fn one_shared_secret_is_enough() {
    let [a, b, c] = ["aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb", "cccccccccccccccc"];
    for (connector, accepter) in
        [(&[a][..], &[c, b, a][..]), (&[b, a], &[b]), (&[a, b], &[b, a]), (&[c, a], &[b, a])]
    {
        let [connector, accepter] = [connector, accepter].map(|it| process(it, Encryption::On));
        let (listener, address) = listener(accepter).await;
        let accepting =
            async { while listener.accept().await.unwrap().handshake().await.is_err() {} };
        let connecting =
            async { connect(&address, &connector, PeerRole::Member, DEADLINE).await.unwrap() };
        tokio::join!(connecting, accepting);
    }
}

#[tokio::test]
async fn nothing_is_sent_unencrypted_once_it_is_turned_on() {
    let me = member();
    let (connected, _accepted) =
        connect_pair(me.clone(), coordinator(), PeerRole::Coordinator).await;
    let (mut to, _from) = connected.unwrap().split();
    to.send(40, &[ROW]).await.unwrap();
    me.set_encryption(Encryption::On);
    assert!(matches!(to.send(40, &[ROW]).await, Err(Error::Lost { .. })));
}
