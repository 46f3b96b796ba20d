package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// Effect is what a change would do if it were made now. The broker finds it with the code that makes the change.
//
// A preview changes nothing, and needs the grant of its change. On a broker before release 0.10.0 it fails with
// ErrFeatureNotEnabled.
type Effect struct {
	// Messages counts the stored messages that would be removed, and Delayed those of them that are neither due nor
	// cancelled.
	Messages, Delayed uint64
	// HeldBack counts the messages that a purge leaves because of open Kafka transactions.
	HeldBack uint64
	// Groups has the consumer groups that are affected, up to 1,000 for each replica group, and always the one that is
	// changed or deleted. Kafka groups that commit offsets are not among them; see CountMessages.
	Groups []GroupEffect
	// Approximate reports that some messages could not be read within about 2 s, and were counted by their sequences.
	Approximate bool
	// Risks says what new settings make the topic or group remove, skip, reorder or lose from then on, as in
	// "skip older messages". The wording can change.
	Risks []string
	// Compacts reports that new settings make compaction begin, or remove messages sooner. No count includes those.
	Compacts bool
	// Refusal is why a reset would be refused while the group has members, or empty.
	Refusal string
	// Moves are those of a reset.
	Moves []ResetReport
	// Starts has the sequence at which each affected partition begins after a removal.
	Starts map[uint16]uint64
}

// GroupEffect is what a change does to a consumer group. It counts only messages that the group would be sent, so
// none that are cancelled, too old, without its tags or redriven for another group.
type GroupEffect struct {
	Group string
	// Replayed counts the messages that the group has finished or passed, and would get after the change.
	Replayed uint64
	// Skipped counts the unfinished messages that it would no longer get, and Delayed those of them that are not due.
	Skipped, Delayed uint64
	Members          uint32
}

// PreviewReset returns the effect of ResetGroup. It ignores opts.DryRun.
func (c *Client) PreviewReset(
	ctx context.Context, topic, group string, target ResetTarget, opts ResetOptions,
) (Effect, error) {
	opts.DryRun = false
	return c.preview(ctx, resetRequest(topic, group, target, opts), validateGroup(topic, group))
}

// PreviewPurge returns the effect of PurgeBefore, or of PurgeTopic if before is nil.
func (c *Client) PreviewPurge(ctx context.Context, topic string, before map[uint16]uint64) (Effect, error) {
	if before == nil {
		return c.previewOfTopic(ctx, topic, protocol.DeclareFlagPurge, nil)
	}
	change, err := boundedPurgeRequest(topic, before)
	return c.preview(ctx, change, err)
}

// PreviewDeleteTopic returns the effect of DeleteTopic. The error is ErrUnknownTopic if there is no such topic.
func (c *Client) PreviewDeleteTopic(ctx context.Context, topic string) (Effect, error) {
	return c.previewOfTopic(ctx, topic, protocol.DeclareFlagDelete, nil)
}

// PreviewDeleteGroup returns the effect of DeleteGroup. The error is ErrUnknownGroup if there is no such group.
func (c *Client) PreviewDeleteGroup(ctx context.Context, topic, group string) (Effect, error) {
	return c.preview(ctx, protocol.Declare{
		Topic: []byte(topic), Group: []byte(group), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagDelete,
	}, validateGroup(topic, group))
}

// PreviewUpdateTopic checks a patch as UpdateTopic does, and returns what retention would remove at its next check. It
// does not count the messages that expire later, or those that compaction removes.
func (c *Client) PreviewUpdateTopic(ctx context.Context, topic string, patch []byte) (Effect, error) {
	return c.previewOfTopic(ctx, topic, mergeSettingsFlags, patch)
}

// PreviewSetTopic is PreviewUpdateTopic for SetTopic.
func (c *Client) PreviewSetTopic(ctx context.Context, topic string, settings []byte) (Effect, error) {
	return c.previewOfTopic(ctx, topic, protocol.DeclareFlagSettings|protocol.DeclareFlagUpdate, settings)
}

// PreviewUpdateGroup checks a patch as UpdateGroup does, and returns its Risks. It counts the unfinished messages that
// new tags or a new maximum age make the group skip, but not those that arrive or grow too old later.
func (c *Client) PreviewUpdateGroup(ctx context.Context, topic, group string, patch []byte) (Effect, error) {
	return c.previewOfGroup(ctx, topic, group, mergeSettingsFlags, patch)
}

// PreviewSetGroup is PreviewUpdateGroup for SetGroup.
func (c *Client) PreviewSetGroup(ctx context.Context, topic, group string, settings []byte) (Effect, error) {
	return c.previewOfGroup(ctx, topic, group, protocol.DeclareFlagSettings|protocol.DeclareFlagUpdate, settings)
}

func (c *Client) previewOfGroup(
	ctx context.Context, topic, group string, flags uint16, settings []byte,
) (Effect, error) {
	return c.preview(ctx, protocol.Declare{
		Topic: []byte(topic), Group: []byte(group), Flags: protocol.DeclareFlagGroup | flags, Settings: settings,
	}, cmp.Or(validateGroup(topic, group), checkSettingsLen(settings)))
}

func (c *Client) previewOfTopic(ctx context.Context, topic string, flags uint16, settings []byte) (Effect, error) {
	change := protocol.Declare{Topic: []byte(topic), Flags: flags, Settings: settings}
	return c.preview(ctx, change, cmp.Or(protocol.ValidateDelete(change.Topic), checkSettingsLen(settings)))
}

// preview asks every replica group of the topic for the effect of a change, unless the change is invalid.
func (c *Client) preview(ctx context.Context, change protocol.Declare, invalid error) (e Effect, err error) {
	if err = invalid; err == nil {
		err = c.collectEffect(ctx, change, &e)
	}
	if err != nil {
		return Effect{}, fmt.Errorf("preview a change of topic %q: %w", change.Topic, err)
	}
	return e, nil
}

func (c *Client) collectEffect(ctx context.Context, change protocol.Declare, e *Effect) error {
	r, err := c.runPlainOrGetRoute(ctx, string(change.Topic), func(ctx context.Context) error {
		result, err := c.sendPreview(ctx, &protocol.Preview{Change: change})
		e.add(&result, 0)
		return err
	})
	if r == nil {
		return err
	}
	only := -1 // the one share that is affected
	if p := &change.Reset.Partition; change.Flags&protocol.DeclareFlagReset != 0 && *p != protocol.AnyPartition {
		share, local, ok := r.Locate(int(*p))
		if !ok {
			return noSuchPartitionError(r.Topic, *p, r.Partitions())
		}
		only, *p = share, local
	}
	results, unknownGroup := make([]protocol.PreviewResult, len(r.Shares)), make([]error, len(r.Shares))
	err = c.EachShare(ctx, *r, func(ctx context.Context, i int, share *Client) (err error) {
		if only < 0 || only == i {
			results[i], err = share.sendPreview(ctx, &protocol.Preview{Change: change})
		}
		if errors.Is(err, ErrUnknownGroup) {
			unknownGroup[i], err = err, nil
		}
		return err
	})
	for i := range results {
		e.add(&results[i], uint16(r.FirstPartition(i)))
	}
	// A new share may not have the group yet. The change would create it there first, which a preview must not.
	if missing := cmp.Or(unknownGroup...); missing != nil && len(e.Groups) == 0 {
		return cmp.Or(err, missing)
	} else if missing != nil {
		e.Approximate = true
	}
	return err
}

// add adds the result of a replica group whose first partition has the given number.
func (e *Effect) add(r *protocol.PreviewResult, firstPartition uint16) {
	e.Messages += r.Messages
	e.Delayed += r.Delayed
	e.HeldBack += r.HeldBack
	e.Approximate = e.Approximate || r.Approximate
	if e.Risks == nil { // the replica groups have the same settings
		e.Risks = r.Risks
	}
	e.Compacts = e.Compacts || r.Compacts
	e.Refusal = cmp.Or(e.Refusal, r.Refusal)
	for _, p := range r.Positions {
		p.Partition += firstPartition
		e.Moves = append(e.Moves, ResetReport(p))
	}
	for _, s := range r.Starts {
		if e.Starts == nil {
			e.Starts = map[uint16]uint64{}
		}
		e.Starts[firstPartition+s.Partition] = s.Before
	}
	for _, g := range r.Groups {
		i := slices.IndexFunc(e.Groups, func(known GroupEffect) bool { return known.Group == g.Group })
		if i < 0 {
			e.Groups = append(e.Groups, GroupEffect(g))
			continue
		}
		sum := &e.Groups[i]
		sum.Replayed += g.Replayed
		sum.Skipped += g.Skipped
		sum.Delayed += g.Delayed
		sum.Members = max(sum.Members, g.Members) // a consumer joins in every share
	}
}

// SequenceRange is a partition's sequences from First to Last, inclusive.
type SequenceRange = protocol.SequenceRange

// CountMessages returns how many messages a Reader or a Kafka consumer gets in each range. That excludes removed,
// compacted and aborted messages. It needs the admin grant. See Effect for approximate, and for older brokers.
func (c *Client) CountMessages(
	ctx context.Context, topic string, ranges []SequenceRange,
) (counts []uint64, approximate bool, err error) {
	if err := protocol.ValidateLookup([]byte(topic)); err != nil {
		return nil, false, fmt.Errorf("count messages: %w", err)
	}
	r, err := c.runPlainOrGetRoute(ctx, topic, func(ctx context.Context) (err error) {
		counts, approximate, err = c.countLocally(ctx, topic, ranges)
		return err
	})
	if r != nil {
		counts, approximate, err = c.countSpread(ctx, r, ranges)
	}
	if err != nil {
		return nil, false, fmt.Errorf("count messages of topic %q: %w", topic, err)
	}
	return counts, approximate, nil
}

func (c *Client) countLocally(
	ctx context.Context, topic string, ranges []SequenceRange,
) (counts []uint64, approximate bool, err error) {
	for chunk := range slices.Chunk(ranges, protocol.MaxPreviewRanges) {
		r, err := c.sendPreview(ctx, &protocol.Preview{Change: protocol.Declare{Topic: []byte(topic)}, Ranges: chunk})
		if err != nil {
			return nil, false, err
		}
		if len(r.RangeCounts) != len(chunk) {
			return nil, false, fmt.Errorf("the broker returned %d counts for %d ranges", len(r.RangeCounts), len(chunk))
		}
		counts, approximate = append(counts, r.RangeCounts...), approximate || r.Approximate
	}
	return counts, approximate, nil
}

func (c *Client) countSpread(ctx context.Context, r *Route, ranges []SequenceRange) ([]uint64, bool, error) {
	counts, approximate := make([]uint64, len(ranges)), make([]bool, len(r.Shares))
	err := c.EachShare(ctx, *r, func(ctx context.Context, i int, share *Client) (err error) {
		var local []SequenceRange
		var indexes []int
		for at, g := range ranges {
			if owner, partition, ok := r.Locate(int(g.Partition)); ok && owner == i {
				g.Partition = partition
				local, indexes = append(local, g), append(indexes, at)
			}
		}
		var found []uint64
		found, approximate[i], err = share.countLocally(ctx, r.Topic, local)
		for j, n := range found {
			counts[indexes[j]] = n
		}
		return err
	})
	return counts, slices.Contains(approximate, true), err
}

var errNoPreviews = &Error{Code: protocol.CodeFeatureNotEnabled, RequestOp: protocol.OpPreview,
	Message: "the broker has no previews: upgrade it to 0.10.0 or later"}

// sendPreview sends m to c's own replica group.
func (c *Client) sendPreview(ctx context.Context, m *protocol.Preview) (r protocol.PreviewResult, err error) {
	supported := true
	payload, err := c.link.CallWithFeatures(ctx, func(offered protocol.Features) []byte {
		if supported = offered.Has(protocol.FeaturePreview); !supported {
			return link.LeaderCheckFrame // an upgraded node may lead
		}
		return m.AppendFrame(nil)
	})
	if !supported && (err == nil || errors.Is(err, ErrUnknownTopic)) {
		return r, errNoPreviews
	}
	if err == nil {
		err = r.Decode(payload)
	}
	return r, err
}
