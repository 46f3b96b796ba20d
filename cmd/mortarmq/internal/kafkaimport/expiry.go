package kafkaimport

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// A message is about to expire within a tenth of its retention, or within maxExpiryMargin if that is shorter.
const (
	expiryMarginDivisor = 10
	maxExpiryMargin     = time.Hour
)

// expiryCheck warns of unread messages that retention will remove soon after a switch. Kafka keeps expired messages
// until their whole segment has expired, and MortarMQ keeps them for a share group.
type expiryCheck struct {
	*move
	// holder is the side that the applications leave. extents and groups are its own.
	holder  *cluster
	extents map[partition]extent
	groups  groups
}

func (e *expiryCheck) run(ctx context.Context, topics []*topic) error {
	for _, t := range topics {
		if err := e.checkTopic(ctx, t); isRefusal(err) {
			e.noteOnce("warning: it is unknown whether messages of topic %s are about to expire: %v", t.name, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (e *expiryCheck) checkTopic(ctx context.Context, t *topic) error {
	set, err := e.kafka.configs(ctx, t.name) // they apply after a switch in either direction
	if err != nil || !set.deletes() {
		return err
	}
	nowMs := time.Now().UnixMilli()
	if age := set.number(retentionMs, -1); age >= 0 && age < nowMs {
		margin := min(age/expiryMarginDivisor, maxExpiryMargin.Milliseconds())
		kept, err := e.holder.offsets(ctx, partitionsOf(t), nowMs-age+margin, readUncommitted)
		if err != nil {
			return err
		}
		if err := e.noteUnread(ctx, t, retentionMs, kept); err != nil {
			return err
		}
	}
	if size := set.number(retentionBytes, -1); size >= 0 {
		kept, err := e.startsWithin(ctx, t, size)
		if err != nil {
			return err
		}
		return e.noteUnread(ctx, t, retentionBytes, kept)
	}
	return nil
}

// startsWithin estimates from which offset on each partition that is too large fits into limit bytes.
func (e *expiryCheck) startsWithin(ctx context.Context, t *topic, limit int64) (map[partition]int64, error) {
	if offered, err := e.holder.offers(ctx, kmsg.DescribeLogDirs); !offered {
		return nil, err
	}
	starts := map[partition]int64{}
	for _, p := range partitionsOf(t) {
		node, err := e.holder.locate(ctx, p)
		if err != nil {
			return nil, err
		}
		size, err := e.holder.sizeOf(ctx, node, p)
		if err != nil {
			return nil, err
		}
		if held := e.extents[p]; size > limit {
			starts[p] = held.end - int64(float64(held.end-held.start)*float64(limit)/float64(size))
		}
	}
	return starts, nil
}

// sizeOf returns the bytes that a partition takes on a node.
func (c *cluster) sizeOf(ctx context.Context, node int32, p partition) (size int64, err error) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: p.topic, Partitions: []int32{p.index}}}
	resp, err := send[*kmsg.DescribeLogDirsResponse](ctx, c, node, req)
	if err != nil {
		return 0, c.failed(fmt.Sprint("read the size of ", p), err)
	}
	for _, dir := range resp.Dirs {
		for _, t := range dir.Topics {
			for _, got := range t.Partitions {
				size = max(size, got.Size)
			}
		}
	}
	return size, c.check(resp.ErrorCode, nil, "read the size of %v", p)
}

// noteUnread names the groups that have not read up to kept, the first offsets that the config limit retains.
func (e *expiryCheck) noteUnread(ctx context.Context, t *topic, limit string, kept map[partition]int64) error {
	readers, hasGroups := map[string]positions{}, false
	for name, g := range e.groups {
		hasGroups = hasGroups || g.topics[t.name]
		protected := g.isShare() && e.holder.isSource // MortarMQ's retention will wait for it
		if g.topics[t.name] && !protected {
			readers[fmt.Sprintf("group %q has not read", name)] = g.positions
		}
	}
	if !hasGroups {
		readers["no group has read"] = nil
	}
	for _, who := range slices.Sorted(maps.Keys(readers)) {
		n, err := e.countUnread(ctx, readers[who], kept)
		if err != nil {
			return err
		}
		if n > 0 {
			e.noteOnce("warning: %s about %s of topic %s that will expire soon after the switch; read them first, or "+
				"raise the topic's %s in Kafka", who, cli.Count(int(n), "message"), t.name, limit)
		}
	}
	return nil
}

// countUnread counts the offsets from each partition's first unread message to kept, where -1 is the end.
func (e *expiryCheck) countUnread(ctx context.Context, read positions, kept map[partition]int64) (n int64, err error) {
	for p, end := range kept {
		held := e.extents[p]
		if end < 0 || end > held.stable {
			end = held.stable
		}
		first, err := newReader(e.holder, e.retry, p, max(read[p].offset, held.start), end).next(ctx)
		if err != nil {
			return 0, err
		}
		if first != nil {
			n += end - first.offset
		}
	}
	return n, nil
}
