package engine

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// shiftedClock runs at real speed with its wall time shifted.
type shiftedClock struct {
	start time.Time
	shift time.Duration
}

func clockAhead(shift time.Duration) Clock { return shiftedClock{time.Now().Add(-time.Hour), shift} }

func (c shiftedClock) Now() time.Duration { return time.Since(c.start) }
func (c shiftedClock) WallMs() uint64     { return uint64(time.Now().Add(c.shift).UnixMilli()) }

// setTrueTime makes a stopped broker believe that its clock is right, however far it is shifted, and forget its steps.
func setTrueTime(t *testing.T, o *Options, shift time.Duration) {
	t.Helper()
	o.Clock = clockAhead(shift)
	if err := os.RemoveAll(filepath.Join(o.DataDir, clockFileName)); err != nil {
		t.Fatal(err)
	}
}

// settingsFrame returns a DECLARE that replaces a topic's settings.
func settingsFrame(topic, settings string) []byte {
	d := protocol.Declare{Topic: []byte(topic), Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate, Settings: []byte(settings)}
	return d.AppendFrame(nil)
}

// oldestRetained returns the first sequence of a topic's partition 0, or 0 if the engine cannot tell.
func oldestRetained(t *testing.T, e *Engine, topic string) uint64 {
	if e == nil {
		return 0
	}
	s, err := e.Stats(t.Context(), coord.Query{Topics: true, Topic: topic})
	if err != nil || len(s.Coord.Topics) == 0 {
		return 0
	}
	return s.Coord.Topics[0].Parts[0].FirstSeq
}

func TestEngine_RetentionKeepsADelayedMessageForTheFirstGroup(t *testing.T) {
	t.Parallel()
	const before, after = 600, 900
	const age, size = `"retention_ms":3600000`, `"retention_bytes":1`
	for name, tc := range map[string]struct {
		limit  string
		copied bool // to the timer store; at feature level 1 the message keeps its segment instead
	}{"age, level 1": {age, false}, "size, level 1": {size, false}, "age": {age, true}, "size": {size, true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := testOptions(t.TempDir())
			o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
			if !tc.copied {
				o.MaxFeatureLevel = 1
			}
			e := mustOpen(t, o)
			defer func() { mustClose(t, e) }()
			p := newPeer(t, e)
			restartAt := func(shift time.Duration) {
				mustClose(t, e)
				setTrueTime(t, &o, shift)
				e = mustOpen(t, o)
				p = newPeer(t, e)
			}
			must := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			ids := map[string]uint16{}
			for _, topic := range []string{"keep", "delete"} {
				ids[topic] = p.declare(topic, 1).TopicID
				for i := 0; i < before+after; i += 100 {
					if i == before {
						req := p.send(protocol.Pub{TopicID: ids[topic], Value: []byte("delayed"), Flags: protocol.PubFlagDelay, DelayMs: 10 * 3_600_000})
						flush(p.in)
						must(p.result(req))
					}
					must(p.publishN(ids[topic], i, 100))
				}
			}

			restartAt(5 * time.Hour)
			for topic := range ids {
				req := p.c.request()
				p.in.Request(p.c, req, protocol.OpDeclare, payloadOf(settingsFrame(topic, `{`+tc.limit+`,"retention_unread":"`+topic+`"}`)))
				flush(p.in)
				must(p.c.answer(t, req))
			}
			await.True(t, "retention trims both topics", func() bool {
				return oldestRetained(t, e, "keep") > 1 && oldestRetained(t, e, "delete") > before+1
			})
			if tc.copied {
				await.True(t, "the message is copied", func() bool { return timerStored(t, e, "keep") == 1 })
			}
			first := oldestRetained(t, e, "keep")
			if first > before+1 && !tc.copied {
				t.Fatalf("the topic begins at %d: delayed message %d was removed before it was due", first, before+1)
			}
			member := p.subscribe("first", ids["keep"]).sub.MemberID

			restartAt(11 * time.Hour)
			r := p.rejoin("first", ids["keep"], member)
			for range before + after + 2 - min(first, before+1) {
				if m := r.next(); string(m.Value) == "delayed" {
					return
				}
			}
			t.Error("the delayed message was not delivered")
		})
	}
}

func TestNode_AReplacedNodeExpiresMessagesByTheirOwnAge(t *testing.T) {
	t.Parallel()
	clock := clockAhead(0)
	c := newTrio(t, func(o *NodeOptions) { o.Engine.Clock, o.Engine.RetentionEvery = clock, 20*time.Millisecond })
	introduce := func() {
		for _, n := range c.nodes {
			for id := range c.nodes {
				n.Speaks(id, peerwire.MaxVersion)
			}
		}
	}
	introduce()
	delayed, plain := c.declare("delayed", 1).TopicID, c.declare("plain", 1).TopicID
	c.commit(protocol.Pub{TopicID: delayed, Value: []byte("x"), Flags: protocol.PubFlagDelay, DelayMs: 10 * 3_600_000})
	c.commitAll(plain, 1, 500, 100)
	for id := range c.dirs {
		c.stop(id)
	}
	clock = clockAhead(2 * time.Hour)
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
	introduce()
	c.waitStanding(replaced, replica.Voter)
	c.takeOver(replaced)
	n := c.nodes[replaced]
	for _, topic := range []string{"delayed", "plain"} {
		c.eventually("retention is set", func() bool {
			_, err := newNodePeer(t, n).ask(protocol.OpDeclare, settingsFrame(topic, `{"retention_ms":3600000}`))
			return err == nil
		})
	}
	c.eventually("exactly the expired messages are removed", func() bool { return oldestRetained(t, n.Engine(), "plain") == 501 })
	if first := oldestRetained(t, n.Engine(), "delayed"); first > 1 && timerStored(t, n.Engine(), "delayed") != 1 {
		t.Errorf("the delayed message was removed before it was due: the topic begins at %d", first)
	}
}
