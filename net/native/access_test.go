package native

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

const denied = protocol.CodeAccessDenied

var pubOrders = wire(&protocol.Pub{TopicID: ordersID})

func declared(existed bool) []byte { return (&protocol.DeclareResult{Existed: existed}).AppendOK(nil) }

func TestAccess_AnUnknownTopicIDReachesTheEngineInvalidated(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, tableUsers, false)
	p, none := r.login(transportTCP, "nothing"), []byte{0, 0, 0, 0}
	for _, c := range []struct{ frame, want []byte }{
		{wire(&protocol.Pub{TopicID: 99}), []byte{0, 0}},
		{subFrame(99, "g"), subFrame(0, "g")[protocol.HeaderSize:]},
		{fetchFrame(99), none},
		{fetchFrame(1<<16 | ordersID), none},
		{pubBatchFrame(99, 0, batch.Zstd), none},
		{pubBatchFrame(ordersID, 7, batch.None), none}, // a later topic with this id
	} {
		if got := r.want(p, c.frame, 0); len(got) != 1 || !bytes.HasPrefix(got[0].payload, c.want) {
			t.Errorf("the engine got %v, want a payload that starts with %v", got, c.want)
		}
	}
}

func TestAccess_AReusedTopicIDIsCheckedAgain(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, tableUsers, false)
	p := r.login(transportTCP, "publisher")
	r.want(p, pubOrders, 0)
	r.state.Lock()
	r.topics[ordersID] = &port.Topic{Name: "secret", Incarnation: 1}
	r.state.Unlock()
	p.send(pubOrders)
	if text := p.expectErr(denied, protocol.OpPub); strings.Contains(text, "secret") {
		t.Errorf("the refusal reveals the topic's name: %s", text)
	}
	if log := r.takeLog(); !strings.Contains(log, "op=PUB topic=secret") {
		t.Errorf("the audit log is: %s", log)
	}
}

func TestAccess_AMalformedRequestEndsTheConnectionUnseen(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, tableUsers, false)
	for _, op := range []protocol.Op{protocol.OpDeclare, protocol.OpSub, protocol.OpFetch} {
		p := r.login(transportTCP, "member")
		if reached := r.want(p, append(bareFrame(op), pubOrders...), protocol.CodeMalformedPayload); len(reached) != 0 {
			t.Errorf("the engine got %v", reached)
		}
		p.expectEOF()
	}
}

func FuzzRequirementOf(f *testing.F) {
	for _, o := range operations {
		if len(o.frame) < 200 {
			f.Add(o.frame[protocol.LengthSize], o.frame[protocol.HeaderSize:])
		}
	}
	f.Fuzz(func(t *testing.T, op byte, payload []byte) {
		payload = bytes.Clone(payload)
		r, err := requirementOf(protocol.Op(op), payload)
		if err != nil || r.topic.idBytesInPayload == nil {
			return
		}
		r.topic.zeroIDInPayload()
		if again, err := requirementOf(protocol.Op(op), payload); err != nil || again.Need != r.Need || again.topic.id != 0 {
			t.Errorf("invalidated, %+v becomes %+v, %v", r, again, err)
		}
	})
}

func TestAccess_AReloadEndsOnlyWhatItWithdraws(t *testing.T) {
	t.Parallel()
	const topics = `"publish": ["orders.*"], "consume": ["orders.*"]`
	const both = topics + `, "groups": ["billing"]`
	r := newAccessRig(t, map[string]string{"revoked": both, "reduced": both, "regrouped": both, "kept": both}, false)
	open := func(user string, frame []byte) *peer {
		p := r.login(transportTCP, user)
		r.want(p, frame, 0)
		return p
	}
	sub := subFrame(ordersID, "billing")
	idle, static, kept := r.login(transportWS, "revoked"), open("static", sub), open("kept", sub)
	publisher, subscriber, reader := open("reduced", pubOrders), open("reduced", sub), open("reduced", fetchFrame(ordersID))
	regrouped := open("regrouped", sub)
	r.setUsers(map[string]string{"reduced": `"admin": []`, "regrouped": topics, "kept": both + `, "admin": ["x"]`})

	r.want(publisher, pubOrders, denied)
	idle.expectErr(protocol.CodeAuthFailed, 0)
	subscriber.expectErr(denied, protocol.OpSub)
	regrouped.expectErr(denied, protocol.OpSub)
	reader.expectErr(denied, protocol.OpFetch)
	for _, p := range []*peer{idle, subscriber, regrouped, reader} {
		p.expectEOF()
	}
	r.want(kept, pubOrders, 0)
	r.want(static, pubOrders, 0)
	if log := r.takeLog(); strings.Count(log, "event=audit.revoked user=revoked") != 1 || strings.Count(log, "event=audit.denied") != 4 {
		t.Errorf("the audit log is:\n%s", log)
	}
	r.setUsers(map[string]string{"reduced": both})
	r.want(publisher, pubOrders, 0)
}

func TestAccess_DeclaringWithoutAdminFindsButDoesNotCreate(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, tableUsers, false)
	p := r.login(transportTCP, "publisher")
	r.replyWith(declared(true))
	r.want(p, declareFrame("orders.eu", 0), 0)
	r.replyWith(protocol.AppendErr(nil, protocol.CodeUnknownTopic, protocol.OpDeclare, ""))
	r.want(p, declareFrame("orders.new", 0), denied)
	if log := r.takeLog(); strings.Count(log, "\n") != 1 || !strings.Contains(log, "op=topic.create topic=orders.new") {
		t.Errorf("the audit log is:\n%s", log)
	}
}

func TestAccess_AConsumerMayPositionANewGroupOnce(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, tableUsers, false)
	p, reset := r.login(transportTCP, "consumer"), groupFrame("g", protocol.DeclareFlagReset)
	create := func(group string, existed bool) {
		r.replyWith(declared(existed))
		r.want(p, groupFrame(group, 0), 0)
	}
	create("g", true)
	r.want(p, reset, denied)
	create("other", false)
	r.want(p, reset, denied)
	create("g", false)
	r.want(p, reset, 0)
	r.want(p, reset, denied)
}

func TestAudit_LogsChangesByTheirOutcome(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, nil, false)
	p := r.login(transportHTTP, "static")
	const who = " user=(auth_token_digests) remote=" + httpCaller + " transport=http "
	failed := func(code protocol.ErrorCode) []byte { return protocol.AppendErr(nil, code, protocol.OpDeclare, "") }
	create, remove := declareFrame("t", 0), declareFrame("t", protocol.DeclareFlagDelete)
	for _, c := range []struct {
		frame, reply []byte
		want         string
	}{
		{create, declared(false), "audit.change" + who + "op=topic.create topic=t\n"},
		{create, declared(true), ""},
		{create, failed(protocol.CodeStaleLeaderEpoch), ""},
		{declareFrame("t", protocol.DeclareFlagLookup), declared(true), ""},
		{declareFrame("t", updateFlags), declared(true), `op=topic.update topic=t detail="settings={}"`},
		{declareFrame("t", updateFlags), failed(protocol.CodeUnknownTopic), ""},
		{remove, declared(true), "op=topic.delete topic=t"},
		{remove, declared(false), ""},
		{declareFrame("t", protocol.DeclareFlagPurge), new(protocol.PurgeResult).AppendOK(nil), "op=topic.purge topic=t"},
		{declareFrame("t", protocol.DeclareFlagPurge|protocol.DeclareFlagDryRun), new(protocol.PurgeResult).AppendOK(nil), ""},
		{remove, failed(protocol.CodeQuorumLost), "audit.change_unconfirmed" + who + "op=topic.delete topic=t reason=QUORUM_LOST"},
		{wire(&protocol.Cancel{TopicID: ordersID, Sequence: 7}), new(protocol.CancelResult).AppendOK(nil),
			`op=message.cancel topic=orders.eu detail="partition=0 sequence=7"`},
		{wire(&protocol.Cancel{TopicID: ordersID, Sequence: 7}), failed(protocol.CodeMessageInFlight), ""},
		{wire(&protocol.Cancel{TopicID: ordersID, ID: []byte("a")}), new(protocol.CancelResult).AppendOK(nil), ""},
		{groupFrame("g", 0), declared(false), "op=group.create topic=orders.eu group=g"},
		{groupFrame("g", updateFlags), declared(true), "op=group.update"},
		{groupFrame("g", protocol.DeclareFlagReset), new(protocol.ResetResult).AppendOK(nil), `op=group.reset topic=orders.eu group=g detail="to=earliest"`},
		{retriesFrame(protocol.RetriesRetry, protocol.RetriesAllMessages),
			(&protocol.RetriesResult{Messages: 3}).AppendOK(nil),
			`op=group.retry topic=orders.eu group=billing detail="partition=0 all messages=3"`},
		{retriesFrame(protocol.RetriesDeadLetter, protocol.RetriesForce),
			(&protocol.RetriesResult{Messages: 1, Taken: true}).AppendOK(nil),
			`op=group.dead_letter topic=orders.eu group=billing detail="partition=0 sequence=7 force messages=1 taken"`},
		{retriesFrame(protocol.RetriesRetry, protocol.RetriesDryRun),
			(&protocol.RetriesResult{Messages: 1}).AppendOK(nil), ""},
		{retriesFrame(protocol.RetriesRetry, 0), failed(protocol.CodeMessageInFlight), ""},
		{retriesFrame(protocol.RetriesRetry, 0), failed(protocol.CodeQuorumLost),
			"audit.change_unconfirmed" + who + "op=group.retry"},
		{groupFrame("g", protocol.DeclareFlagDelete), declared(true), "op=group.delete"},
		{declareFrame("", protocol.DeclareFlagFinalize), new(protocol.FinalizeResult).AppendOK(nil), "op=cluster.finalize"},
	} {
		r.replyWith(c.reply)
		r.want(p, c.frame, errorCode(c.reply))
		if log := r.takeLog(); !strings.Contains(log, c.want) || (log == "") != (c.want == "") {
			t.Errorf("got %q, want %q", log, c.want)
		}
	}

	r.replyWith([]byte{})
	p.send(remove)
	var reached []job
	await.True(t, "the engine has the request", func() bool { reached = r.takeReached(); return len(reached) > 0 })
	reached[0].c.Shut(protocol.CodeInternal, 0, "")
	_ = p.conn.Close()
	await.True(t, "the open request is logged", func() bool {
		return strings.Contains(r.takeLog(), "audit.change_unconfirmed"+who+"op=topic.delete")
	})
}

func TestQuota_RefusesPublishesAndPausesDeliveries(t *testing.T) {
	t.Parallel()
	const grants = `"publish": ["*"], "consume": ["*"]`
	r := newAccessRig(t, map[string]string{"slow": grants + `, "publish_bytes_per_second": 1, "consume_bytes_per_second": 1`, "other": grants}, false)
	p, second := r.login(transportTCP, "slow"), r.login(transportWS, "slow")
	c := r.want(p, pubBatchFrame(ordersID, 0, batch.None), 0)[0].c
	if reached := r.want(second, pubOrders, protocol.CodeQuotaExceeded); len(reached) != 0 {
		t.Errorf("the engine got %v", reached)
	}
	once := []protocol.OnceMessage{{WindowMs: 1000, Batch: oneMessage(batch.None)}}
	r.want(second, wire(&protocol.PubOnce{TopicID: ordersID, Messages: once}), protocol.CodeQuotaExceeded)
	r.want(r.login(transportTCP, "other"), pubOrders, 0)

	if c.Outstanding() > port.OutboundPause {
		t.Fatal("deliveries are paused before there were any")
	}
	msg := msgFrame(1, 1000)
	c.Push(msg)
	c.Flush()
	p.expect(msg)
	if c.Outstanding() <= port.OutboundPause {
		t.Fatal("deliveries are not paused over the quota")
	}
	r.want(p, wire(&protocol.Heartbeat{}), 0)
	r.setUsers(map[string]string{"slow": grants})
	if wait(t, "deliveries resume", r.writable) != c || c.Outstanding() > port.OutboundPause {
		t.Error("the connection is still paused")
	}
	r.want(second, pubOrders, 0)
}

func TestConnections_ListsEveryTransport(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, tableUsers, true)
	transports := []string{transportTCP, transportTLS, transportWSS, transportHTTP}
	var peers []*peer
	for _, transport := range transports {
		peers = append(peers, r.login(transport, "member"))
	}
	in, out := uint64(len(connectFrame("member"))), uint64(len(offered.AppendOK(nil)))
	awaitStats(t, r.srv, "the last response is counted", func(st Stats) bool {
		return st.BytesOut == out*uint64(len(peers))
	})
	list := r.srv.Connections()
	if len(list) != len(peers) || list[0].Addr != peers[0].tcp().LocalAddr().String() || list[3].Addr != httpCaller {
		t.Fatalf("got %+v", list)
	}
	if native, webSocket := r.srv.OpenConnections(); native != 2 || webSocket != 1 {
		t.Errorf("%d native and %d WebSocket connections are open, want 2 and 1", native, webSocket)
	}
	for i, c := range list {
		if want := (Connection{c.ID, c.Addr, "member", protocol.WireVersion2, "", transports[i], c.Age, in, out}); c != want || c.Age <= 0 {
			t.Errorf("got %+v, want %+v", c, want)
		}
		_ = peers[i].conn.Close()
	}
	await.True(t, "the list is empty", func() bool { return len(r.srv.Connections()) == 0 })
	if native, webSocket := r.srv.OpenConnections(); native != 0 || webSocket != 0 {
		t.Errorf("%d native and %d WebSocket connections are still counted", native, webSocket)
	}
}

func TestLocalDialer_ObeysTheLimitAndShutdown(t *testing.T) {
	t.Parallel()
	s := serve(t, newFakeEngine(1), func(o *Options) { o.MaxConnections = 1 })
	dial := func() (net.Conn, error) { return s.LocalDialer(httpCaller)(t.Context(), "", "") }
	first, err := dial()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := dial(); !errors.Is(err, protocol.CodeBackpressure) {
		t.Errorf("over the limit: %v", err)
	}
	if err := errors.Join(first.Close(), s.Shutdown(context.Background())); err != nil {
		t.Fatal(err)
	}
	if _, err := dial(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Shutdown: %v", err)
	}
}
