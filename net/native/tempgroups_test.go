package native

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestAccess_TemporaryGroupsAreBoundedAndPrivate(t *testing.T) {
	t.Parallel()
	const limited, denied = `"consume": ["*"], "groups": []`, protocol.CodeAccessDenied
	r := newAccessRig(t, map[string]string{"ann": limited, "bob": limited, "any": `"consume": ["*"]`}, false)
	ann, bob := r.login(transportTCP, "ann"), r.login(transportTCP, "bob")
	unlimited, root := r.login(transportTCP, "any"), r.login(transportTCP, "static")
	name := func(i int) string { return fmt.Sprint(protocol.LookPrefix, i) }
	create := func(i int) []byte { return groupFrame(name(i), 0) }
	remove := func(i int) []byte { return groupFrame(name(i), protocol.DeclareFlagDelete) }
	join := func(i int) []byte { return subFrame(ordersID, name(i)) }

	r.replyWith(protocol.AppendErr(nil, protocol.CodeStaleLeaderEpoch, protocol.OpDeclare, ""))
	r.want(ann, create(-1), protocol.CodeStaleLeaderEpoch) // a refused request uses nothing up
	for i := range access.MaxTemporaryGroups {
		r.want(ann, create(i), 0)
	}
	r.want(ann, create(100), denied)
	r.want(ann, join(100), denied)
	r.want(ann, join(0), 0)

	r.want(unlimited, create(200), 0)
	r.want(root, create(201), 0)
	for _, i := range []int{0, 200, 201} {
		r.want(bob, join(i), denied)
		r.want(bob, remove(i), denied)
	}
	r.want(unlimited, remove(0), denied)
	r.want(bob, join(300), 0)

	r.want(ann, remove(0), 0)
	r.want(root, remove(1), 0)
	r.want(ann, create(100), 0)
	r.want(ann, create(101), 0)
	r.want(ann, create(102), denied)
	r.want(root, wire(&protocol.Declare{Topic: []byte("orders.eu"), Flags: protocol.DeclareFlagDelete}), 0)
	r.want(ann, create(102), 0)

	// A deletion that is still in flight must not hide the group that the next request recreates.
	for i := 102; i < 102+access.MaxTemporaryGroups; i++ {
		r.want(ann, create(i), 0)
	}
	r.replyWith([]byte{})
	ann.send(remove(102))
	var held []job
	await.True(t, "the deletion arrives", func() bool { held = append(held, r.takeReached()...); return len(held) == 1 })
	r.replyWith([]byte{})
	ann.send(create(102))
	await.True(t, "the creation arrives", func() bool { held = append(held, r.takeReached()...); return len(held) == 2 })
	for _, j := range held {
		j.c.Complete(j.req, protocol.AppendOKEmpty(nil, protocol.OpDeclare))
		j.c.Flush()
		ann.expectOK(protocol.OpDeclare)
	}
	r.want(ann, create(500), denied)

	kafka, _ := r.access.Authenticate([]byte("bob"), access.Origin{Transport: "kafka"})
	if kafka.Allowed(access.Need{Action: access.Join, Topic: "orders.eu", Group: name(400)}) {
		t.Error("a Kafka client may commit offsets for a group that it has no grant for")
	}
}
