package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Limits of one call of Find.
const (
	DefaultFindLimit = 100
	MaxFindLimit     = 10_000
	// maxFindBytes is the total size of messages at which a call returns its page.
	maxFindBytes = 16 << 20
)

// ErrInvalidSearch reports that the arguments of Find or Trace are not valid.
var ErrInvalidSearch = errors.New("invalid search")

// FindOptions says what Find looks for. Set either Key or ID.
type FindOptions struct {
	Key []byte
	// ID is compared with Properties.ID.
	ID string
	// Since and Until, if set, select the messages that the broker stored at or after Since and before Until.
	Since, Until time.Time
	// Partitions are the partitions to search. Empty means all, because a producer may have chosen any partition for a
	// key.
	Partitions []uint16
	// Limit is the most messages to return: DefaultFindLimit if 0, and at most MaxFindLimit. A call also ends after
	// about 16 MiB.
	Limit int
	// MaxTime, if set, ends the call early, with Continue set, at the first response that arrives after this time.
	MaxTime time.Duration
	// Continue is FindResult.Continue of an earlier call with the same topic, key or id, times and partitions.
	Continue string
}

// FindResult is a page of the matching messages.
type FindResult struct {
	// Messages are ordered by partition, then by sequence.
	Messages []StoredMessage
	// Continue is empty if the search is complete. Otherwise more messages may match, even if this page has none: pass
	// it in FindOptions.Continue, to any Client of the same broker or cluster. It is safe in a URL.
	Continue string
	// Indexed reports that the topic has an index. Scanned counts the messages that the broker read because no index
	// covered them.
	Indexed bool
	Scanned uint64
	// Stale reports that the newest messages may be missing, because the node that responded was not the leader or had
	// lost its majority.
	Stale bool
	// TimerStore reports that delayed messages may be missing, because retention has moved some to the timer store.
	// Groups still get them.
	TimerStore bool
}

// Find returns the stored messages of a topic that have the given key or id. If the topic has the setting "index", the
// broker reads little more than the matches; otherwise it scans the topic. The result is the same either way, and
// includes messages that are delayed, cancelled or already acknowledged.
//
// In a cluster, Find works as long as one node is healthy; see WithReadPreference. The error is ErrUnknownTopic if the
// topic does not exist.
//
// On a spread topic it searches the shares in order. If a replica group that it needs does not respond, it fails with a
// *ShareError; name the other groups' partitions to search those.
func (c *Client) Find(ctx context.Context, topic string, opts FindOptions) (FindResult, error) {
	f, err := newFinder(topic, opts)
	var route *Route
	if err == nil {
		route, err = c.runPlainOrGetReadRoute(ctx, topic, func(ctx context.Context) error {
			return c.withReadConn(ctx, topic, f.searchPlainTopic)
		})
	}
	if route != nil {
		err = f.searchPlacements(ctx, c, route)
	}
	if f.argumentErr != nil {
		err = f.argumentErr
	}
	if err != nil {
		return FindResult{}, fmt.Errorf("find in %q: %w", topic, err)
	}
	return f.result, nil
}

// findPosition is the progress of a search. Its encoding is the continuation token.
type findPosition struct {
	Incarnation        uint64
	TopicID, Partition uint16
	// From and To are the range of sequences that remains to be searched. Both are 0 before the partition's first
	// response.
	From, To uint64
}

// finder holds the state of one call of Find. The progress survives a move to another connection.
type finder struct {
	opts                   FindOptions
	query                  protocol.Query
	position               findPosition // TopicID is 0 until the topic is known
	placementProgress      searchPlacementProgress
	placementPartitionBase uint16 // the global number of the share's partition 0
	startedAt              time.Time
	resultBytes            int
	result                 FindResult
	// argumentErr is an error in the arguments that could only be detected once the topic was known.
	argumentErr error
}

func invalidSearchError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalidSearch, fmt.Sprintf(format, args...))
}

func newFinder(topic string, opts FindOptions) (*finder, error) {
	opts.Partitions, opts.Limit = slices.Compact(slices.Sorted(slices.Values(opts.Partitions))), cmp.Or(opts.Limit, DefaultFindLimit)
	f := &finder{
		opts:  opts,
		query: protocol.Query{Term: opts.Key, SinceMs: ceilUnixMs(opts.Since), UntilMs: ceilUnixMs(opts.Until)},
	}
	if opts.ID != "" {
		f.query.By, f.query.Term = protocol.QueryByID, []byte(opts.ID)
	}
	switch {
	case (len(opts.Key) > 0) == (opts.ID != ""):
		return f, invalidSearchError("give either a key or an id")
	case len(f.query.Term) > protocol.MaxQueryTermLen:
		return f, invalidSearchError("the key or id has %d bytes; the limit is %d",
			len(f.query.Term), protocol.MaxQueryTermLen)
	case opts.Limit < 0 || opts.Limit > MaxFindLimit:
		return f, invalidSearchError("the limit is %d: use 1 to %d", opts.Limit, MaxFindLimit)
	case !opts.Until.IsZero() && !opts.Since.Before(opts.Until):
		return f, invalidSearchError("the time range is empty: since must be before until")
	}
	if opts.Continue != "" && !f.decodeToken(opts.Continue) {
		return f, invalidSearchError("the continuation token is malformed")
	}
	return f, protocol.ValidateLookup([]byte(topic))
}

var errTokenMismatch = invalidSearchError("the search began in another topic, or this one was recreated since")

// decodeToken decodes a continuation token and reports whether it is well-formed.
func (f *finder) decodeToken(text string) bool {
	token, err := base64.RawURLEncoding.DecodeString(text)
	n, _ := binary.Decode(token, binary.BigEndian, &f.position)
	if err != nil || n == 0 {
		return false
	}
	if n == len(token) {
		return f.position.TopicID != 0
	}
	more, _ := binary.Decode(token[n:], binary.BigEndian, &f.placementProgress)
	return n+more == len(token) && f.placementProgress.Route != 0
}

// setContinueToken stores the current position in the result as a continuation token.
func (f *finder) setContinueToken() {
	token, _ := binary.Append(nil, binary.BigEndian, f.position) // both have a fixed size
	if f.placementProgress.Route != 0 {
		token, _ = binary.Append(token, binary.BigEndian, f.placementProgress)
	}
	f.result.Continue = base64.RawURLEncoding.EncodeToString(token)
}

// reachedLimit reports whether the call has reached one of its limits.
func (f *finder) reachedLimit() bool {
	return len(f.result.Messages) >= f.opts.Limit || f.resultBytes >= maxFindBytes ||
		(f.opts.MaxTime > 0 && !f.startedAt.IsZero() && time.Since(f.startedAt) >= f.opts.MaxTime)
}

// ceilUnixMs returns t in Unix milliseconds, rounded up and at least 1. For the zero time it returns 0.
func ceilUnixMs(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(max(t.Add(time.Millisecond-1).UnixMilli(), 1))
}

// searchPlainTopic searches a plain topic. It refuses a continuation token from a spread topic.
func (f *finder) searchPlainTopic(l *readConn) error {
	if f.placementProgress.Route != 0 {
		f.argumentErr = errTokenMismatch
		return nil
	}
	return f.searchOnConn(l)
}

// searchOnConn continues the search on a connection.
func (f *finder) searchOnConn(l *readConn) error {
	f.argumentErr = f.bindTopic(l)
	if f.argumentErr != nil {
		return nil // another node would not help
	}
	if f.startedAt.IsZero() {
		f.startedAt = time.Now()
	}
	for more := f.seekPartition(l, f.position.Partition); more; {
		r, err := f.sendQuery(l)
		if err != nil {
			return err
		}
		f.position.From, f.position.To = r.Next, r.To
		if r.Next > r.To {
			more = f.seekPartition(l, f.position.Partition+1)
		}
		if more && f.reachedLimit() {
			f.setContinueToken()
			break
		}
	}
	return nil
}

// bindTopic records the topic's id and incarnation, or checks that they are unchanged. It also checks the requested
// partitions.
func (f *finder) bindTopic(l *readConn) error {
	if f.position.TopicID == 0 {
		f.position.TopicID, f.position.Incarnation = l.topic.ID, l.binding.knownIncarnation
	}
	if f.position.TopicID != l.topic.ID || f.position.Incarnation != l.binding.knownIncarnation {
		return errTokenMismatch
	}
	if err := checkPartitions(f.opts.Partitions, int(l.topic.Partitions)); err != nil {
		return err
	}
	f.query.TopicID, f.query.Incarnation = uint32(l.topic.ID), l.binding.incarnation()
	return nil
}

// seekPartition moves to the first partition at or after p that is to be searched, and reports whether there is one.
func (f *finder) seekPartition(l *readConn, p uint16) bool {
	if wanted := f.opts.Partitions; len(wanted) > 0 {
		i, _ := slices.BinarySearch(wanted, p)
		if i == len(wanted) {
			return false
		}
		p = wanted[i]
	}
	if p != f.position.Partition {
		f.position.Partition, f.position.From, f.position.To = p, 0, 0
	}
	return p < l.topic.Partitions
}

// sendQuery sends one QUERY. Its messages are added to the result only when the whole response has arrived.
func (f *finder) sendQuery(l *readConn) (r protocol.QueryResult, err error) {
	q := &f.query
	q.Partition, q.From, q.To, q.Limit = f.position.Partition, f.position.From, f.position.To,
		uint16(f.opts.Limit-len(f.result.Messages))
	if _, err := l.Write(q.AppendFrame(nil)); err != nil {
		return r, err
	}
	var frame protocol.Records
	var result []byte
	for answered := false; !answered; {
		op, payload, err := l.NextFrame()
		if err == nil && op == protocol.OpRecords {
			err = frame.Decode(bytes.Clone(payload))
		} else if err == nil {
			result, answered, err = link.MatchResponse(protocol.OpQuery, op, payload)
		}
		if err != nil {
			return r, err
		}
	}
	if err := r.Decode(result); err != nil {
		return r, err
	}
	var s batch.Scanner
	messages := f.result.Messages
	for s.Reset(frame.Records); s.Next(); {
		messages = append(messages, scannedMessage(f.placementPartitionBase+q.Partition, &s))
	}
	if s.Err() != nil {
		return r, fmt.Errorf("partition %d: %w", f.placementPartitionBase+q.Partition, s.Err())
	}
	if err := markCancelled(l, q.Partition, messages[len(f.result.Messages):]); err != nil {
		return r, err
	}
	f.resultBytes += len(frame.Records)
	f.result.Messages, f.result.Scanned = messages, f.result.Scanned+r.Scanned
	f.result.Indexed, f.result.Stale = r.Flags&protocol.QueryFlagIndexed != 0, f.result.Stale || r.Flags&protocol.QueryFlagStale != 0
	f.result.TimerStore = f.result.TimerStore || r.Flags&protocol.QueryFlagTimerStore != 0
	return r, nil
}
