package rocketmq

import (
	"strings"
	"testing"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const (
	commit   = pb.TransactionResolution_COMMIT
	rollback = pb.TransactionResolution_ROLLBACK
)

func TestTransaction_IsDeliveredOnlyAfterItsCommit(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs", "other")
	p := dial(t, b.addr, "")
	kept, dropped := p.send("kept", transactional).TransactionId, p.send("dropped", transactional).TransactionId
	want(t, p.end(kept, pb.TransactionResolution_TRANSACTION_RESOLUTION_UNSPECIFIED), pb.Code_OK)
	p.expectNothing()
	for range 2 {
		want(t, p.end(dropped, rollback), pb.Code_OK)
		want(t, p.end(kept, commit), pb.Code_OK)
	}
	want(t, p.end(dropped, commit), pb.Code_PRECONDITION_FAILED)
	want(t, p.on("other", "g").end(kept, commit), pb.Code_INVALID_TRANSACTION_ID)
	for _, id := range []string{"", "nonsense", strings.Replace(kept, "#rocketmq.jobs#", "#native#", 1)} {
		want(t, p.end(id, commit), pb.Code_INVALID_TRANSACTION_ID)
	}
	p.expect("kept", 1)
	p.expectNothing()
}

func TestTransaction_IsCheckedOnTheStreamOfAProducerOfItsTopic(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs", "unlisted")
	gone, heir := dial(t, b.addr, ""), dial(t, b.addr, "")
	gone.telemetry(gone.producerSettings())
	gone.send("orphan", transactional, tagged("t"))
	check(t, gone.conn.Close())
	await.Equal(t, "nothing listens for checks", 1, func() int { return b.metric("sessions") })

	stream, _ := heir.telemetry(heir.producerSettings())
	heir.on("unlisted", "g").send("own", transactional, tagged("t"))
	for range 2 {
		command, err := stream.Recv()
		check(t, err)
		c := command.GetRecoverOrphanedTransactionCommand()
		m, p := c.GetMessage(), heir.on(c.GetMessage().GetTopic().GetName(), "workers")
		body := map[string]string{"jobs": "orphan", "unlisted": "own"}[p.topic.Name]
		if sys := m.GetSystemProperties(); sys.GetMessageId() != "id-"+body || sys.GetTag() != "t" ||
			sys.BodyDigest == nil {
			t.Fatalf("the check is %v", command)
		}
		want(t, p.end(c.TransactionId, commit), pb.Code_OK)
		p.expect(body, 1)
	}
}
