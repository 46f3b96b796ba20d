package spreadread

import (
	"context"
	"errors"
	"io"
	"maps"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestDeadLetters_AreReadFromEveryReplicaGroup(t *testing.T) {
	const letters = "$dlq.g"
	r := newRig(t, harness.GroupsOptions{Count: 3}, 1, 2)
	r.Client = r.Dial(2) // which holds no share
	if _, err := r.Client.NewReader(r.Ctx, letters, client.ReaderOptions{}); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("a reader of a topic that no group has: %v", err)
	}
	if _, err := r.Client.NewConsumer(r.Ctx, letters, "audit", client.ConsumerOptions{}); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("a consumer of a topic that no group has: %v", err)
	}
	r.Consume("g", client.ConsumerOptions{}, func(context.Context, *client.Message) error { return client.ErrReject })
	r.Publish(2, 1)
	r.AwaitAcknowledged("g", 4)

	k, err := r.Client.NewConsumer(r.Ctx, letters, "audit", client.ConsumerOptions{Start: protocol.StartLatest})
	r.OK(err)
	defer k.Close(r.Ctx)
	r.Publish(3, 0) // the first dead letters of that replica group
	r.AwaitAcknowledged("g", 7)
	for i := range uint64(3) {
		m := <-k.Messages()
		r.OK(m.AckSync(r.Ctx))
		if m.Partition != 0 || m.Sequence != i+1 {
			t.Errorf("consumed partition %d, sequence %d", m.Partition, m.Sequence)
		}
	}

	reader, err := r.Client.NewReader(r.Ctx, letters, client.ReaderOptions{StopAtEnd: true})
	r.OK(err)
	defer reader.Close()
	read := map[uint16]int{}
	for m, err := reader.Next(r.Ctx); !errors.Is(err, io.EOF); m, err = reader.Next(r.Ctx) {
		r.OK(err)
		read[m.Partition]++
	}
	if want := map[uint16]int{0: 3, 1: 4}; !maps.Equal(read, want) {
		t.Errorf("read %v by partition, want %v", read, want)
	}
	found, err := r.Client.Find(r.Ctx, letters, client.FindOptions{Key: []byte("k")})
	r.OK(err)
	if len(found.Messages) != 7 {
		t.Errorf("found %d dead letters, want 7", len(found.Messages))
	}
}
