package cluster

import (
	"os"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestNode_AReplacedNodeExpiresMessagesByTheirOwnAge(t *testing.T) {
	t.Parallel()
	clock := enginetest.ClockAhead(0)
	c := newTrio(t, func(o *NodeOptions) { o.Engine.Clock, o.Engine.RetentionEvery = clock, 20*time.Millisecond })
	delayed, plain := c.declare("delayed", 1).TopicID, c.declare("plain", 1).TopicID
	c.commit(protocol.Pub{TopicID: delayed, Value: []byte("x"), Flags: protocol.PubFlagDelay, DelayMs: 10 * 3_600_000})
	c.commitAll(plain, 1, 500, 100)
	for id := range c.dirs {
		c.stop(id)
	}
	clock = enginetest.ClockAhead(2 * time.Hour)
	for id := range c.dirs {
		c.start(id)
	}
	c.commitAll(plain, 501, 510, 100)

	replaced, other := followers(c.leader())
	c.waitStanding(other, replica.Voter)
	c.stop(replaced)
	if err := os.RemoveAll(c.dirs[replaced]); err != nil {
		t.Fatal(err)
	}
	c.start(replaced)
	c.waitStanding(replaced, replica.Voter)
	c.takeOver(replaced)
	n := c.nodes[replaced]
	for _, topic := range []string{"delayed", "plain"} {
		c.eventually("retention is set", func() bool {
			_, err := newNodePeer(t, n).ask(protocol.OpDeclare, enginetest.SettingsFrame(topic, `{"retention_ms":3600000}`))
			return err == nil
		})
	}
	c.eventually("exactly the expired messages are removed", func() bool { return enginetest.OldestRetained(t, n.Engine(), "plain") == 501 })
	if first := enginetest.OldestRetained(t, n.Engine(), "delayed"); first > 1 && enginetest.TimerStored(t, n.Engine(), "delayed") != 1 {
		t.Errorf("the delayed message was removed before it was due: the topic begins at %d", first)
	}
}
