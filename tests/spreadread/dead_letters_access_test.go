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
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestDeadLetters_AConsumerOutlastsRefusalsByOtherReplicaGroups(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	r, dir := &rig{T: t, ctx: ctx}, t.TempDir()
	digest := func(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }
	// allow gives a replica group one user, whose token is its name.
	allow := func(group int, user, consume string) string {
		path := filepath.Join(dir, fmt.Sprint("users", group))
		text := fmt.Appendf(nil, `{"users": [{"name": %q, "token_digests": [%q], "consume": [%q], "groups": ["*"]}]}`, user, digest(user), consume)
		r.ok(errors.Join(os.WriteFile(path+".new", text, 0o600), os.Rename(path+".new", path)))
		return path
	}
	for i, user := range []string{"audit", "nobody"} {
		groups, err := harness.StartGroups(ctx, harness.GroupsOptions{Binary: mortard, Dir: t.TempDir(), Count: 1, Token: "root", Config: map[string]any{
			"journal_file_bytes": 4 << 20, "auth_file": allow(i, user, "$dlq.g"), "auth_token_digests": []string{digest("root")},
		}})
		r.ok(err)
		t.Cleanup(groups.Close)
		groups[0].Name = fmt.Sprint("g", i)
		r.groups = append(r.groups, groups[0])
	}
	dial := func(token string) *client.Client {
		c, err := client.Dial(ctx, r.groups[0].Addr(), client.WithToken(token), client.WithLogger(nil), client.WithBackoff(20*time.Millisecond, 200*time.Millisecond))
		r.ok(err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	var err error
	r.route, err = r.groups.Spread(ctx, topic, 1, 1)
	r.ok(err)
	r.client = dial("root")
	audit := dial("audit")
	if _, err := audit.NewConsumer(ctx, "$dlq.g", "audit", client.ConsumerOptions{}); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("before the first dead letter: %v", err)
	}
	r.consume("g", client.ConsumerOptions{}, func(context.Context, *client.Message) error { return client.ErrReject })
	r.publish(1, 0, 1)
	r.awaitAcknowledged("g", 2)

	k, err := audit.NewConsumer(ctx, "$dlq.g", "audit", client.ConsumerOptions{Start: protocol.StartLatest})
	r.ok(err)
	defer k.Close(ctx)
	receive := func(partition uint16) {
		t.Helper()
		select {
		case m := <-k.Messages():
			if m == nil || m.Partition != partition {
				t.Fatalf("received %+v, want a message of partition %d; the consumer's error is %v", m, partition, k.Err())
			}
			r.ok(m.AckSync(ctx))
		case <-ctx.Done():
			t.Fatalf("no message of partition %d", partition)
		}
	}
	goesOnWithoutG1 := func() {
		t.Helper()
		r.await("g1 is unreachable", func() bool { return slices.Equal(k.Unreachable(), []string{"g1"}) })
		r.publish(1, 0)
		receive(0)
	}
	goesOnWithoutG1() // which does not know the token
	allow(1, "audit", "$dlq.g")
	receive(1)
	allow(1, "audit", "other")
	goesOnWithoutG1()
	r.publish(1, 1)
	allow(1, "audit", "$dlq.g")
	receive(1)

	allow(0, "audit", "other")
	r.await("the consumer's own group ends it", func() bool { return errors.Is(k.Err(), client.ErrAccessDenied) })
}
