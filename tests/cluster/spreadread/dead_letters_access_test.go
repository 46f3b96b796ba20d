package spreadread

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

func TestDeadLetters_AConsumerOutlastsRefusalsByOtherReplicaGroups(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	defer cancel()
	r, dir := &rig{&spreadtest.Rig{T: t, Ctx: ctx}}, t.TempDir()
	digest := func(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }
	// allow gives a replica group one user, whose token is its name.
	allow := func(group int, user, consume string) string {
		path := filepath.Join(dir, fmt.Sprint("users", group))
		text := fmt.Appendf(nil, `{"users": [{"name": %q, "token_digests": [%q], "consume": [%q, %q], "groups": ["*"]}]}`,
			user, digest(user), consume, topic)
		r.OK(errors.Join(os.WriteFile(path+".new", text, 0o600), os.Rename(path+".new", path)))
		return path
	}
	s := site.Prepare(t, site.Options{
		Groups: 2, Admin: harness.AdminAccess{Token: "root"},
		Config: site.Config{"auth_token_digests": []string{digest("root")}},
	})
	for i, user := range []string{"audit", "nobody"} {
		s.Group(i).Nodes[0].Config["auth_file"] = allow(i, user, "$dlq.g")
	}
	r.Groups = s.Start().Routes()
	dial := func(token string) *client.Client {
		backoff := client.WithBackoff(20*time.Millisecond, 200*time.Millisecond)
		return site.Dial(t, s.Addrs(), client.WithToken(token), backoff)
	}
	var err error
	r.Route, err = r.Groups.Spread(ctx, topic, 1, 1)
	r.OK(err)
	r.Client = dial("root")
	audit := dial("audit")
	if _, err := audit.NewConsumer(ctx, "$dlq.g", "audit", client.ConsumerOptions{}); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("before the first dead letter: %v", err)
	}
	r.Consume("g", client.ConsumerOptions{}, func(context.Context, *client.Message) error { return client.ErrReject })
	r.Publish(1, 0, 1)
	r.AwaitAcknowledged("g", 2)

	k, err := audit.NewConsumer(ctx, "$dlq.g", "audit", client.ConsumerOptions{Start: protocol.StartLatest})
	r.OK(err)
	defer k.Close(ctx)
	receive := func(partition uint16) {
		t.Helper()
		select {
		case m := <-k.Messages():
			if m == nil || m.Partition != partition {
				t.Fatalf("received %+v, want a message of partition %d; the consumer's error is %v", m, partition, k.Err())
			}
			r.OK(m.AckSync(ctx))
		case <-ctx.Done():
			t.Fatalf("no message of partition %d", partition)
		}
	}
	goesOnWithoutG1 := func() {
		t.Helper()
		r.Await("g1 is unreachable", func() bool { return slices.Equal(k.Unreachable(), []string{"g1"}) })
		r.Publish(1, 0)
		receive(0)
	}
	goesOnWithoutG1() // which does not know the token
	allow(1, "audit", "$dlq.g")
	receive(1)
	allow(1, "audit", "other")
	goesOnWithoutG1()
	r.Publish(1, 1)
	allow(1, "audit", "$dlq.g")
	receive(1)

	allow(0, "audit", "other")
	r.Await("the consumer's own group ends it", func() bool { return errors.Is(k.Err(), client.ErrAccessDenied) })
}
