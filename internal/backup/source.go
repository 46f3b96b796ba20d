package backup

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// releaseTimeout bounds the wait for the release of a cut, which the broker also drops by itself.
const releaseTimeout = 2 * time.Second

// Source is the broker to back up; *client.Client implements it. It gets one request at a time, and must not reuse the
// memory of a response. Its responses are validated before use.
type Source interface {
	Backup(ctx context.Context, request protocol.Backup) ([]byte, error)
}

// cut is a cut that is open on the source.
type cut struct {
	Manifest
	source Source
	id     uint64
}

func invalidResponse(cause error) error {
	return fmt.Errorf("invalid response from the broker: %w", cause)
}

func beginCut(ctx context.Context, source Source) (*cut, error) {
	result, err := source.Backup(ctx, protocol.Backup{Action: protocol.BackupBegin})
	if err != nil {
		return nil, err
	}
	var begun protocol.BackupCut
	if err := begun.Decode(result); err != nil {
		return nil, invalidResponse(err)
	}
	c := &cut{source: source, id: begun.ID}
	if err := c.describe(ctx, int64(begun.DescriptionLen)); err != nil {
		c.release(ctx)
		return nil, err
	}
	return c, nil
}

func (c *cut) describe(ctx context.Context, size int64) error {
	if size > MaxManifestBytes {
		return invalidResponse(fmt.Errorf("a description of %d bytes exceeds the limit of %d", size, MaxManifestBytes))
	}
	var data []byte
	err := c.readState(ctx, 0, size, func(piece []byte) error {
		data = append(data, piece...)
		return nil
	})
	if err != nil {
		return err
	}
	c.Manifest, err = decodeCut(data)
	if err != nil {
		return invalidResponse(err)
	}
	for i := range c.Partitions {
		c.Partitions[i].Files = nil // only the files that this side has written count
	}
	return nil
}

// release ends the cut, even after ctx has ended.
func (c *cut) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	_, _ = c.source.Backup(ctx, protocol.Backup{Action: protocol.BackupEnd, Cut: c.id})
}

// readState calls each with the pieces of the description or a snapshot, which has size bytes.
func (c *cut) readState(ctx context.Context, item int, size int64, each func([]byte) error) error {
	for offset := int64(0); offset < size; {
		piece, err := c.source.Backup(ctx, protocol.Backup{Action: protocol.BackupState, Cut: c.id, Item: uint32(item), Position: uint64(offset)})
		if err != nil {
			return err
		}
		if offset += int64(len(piece)); len(piece) == 0 || offset > size {
			return invalidResponse(fmt.Errorf("item %d does not have the announced %d bytes", item, size))
		}
		if err := each(piece); err != nil {
			return err
		}
	}
	return nil
}

// span is consecutive records of a partition, already validated.
type span struct {
	data []byte
	// first is the sequence at which data begins, and last is its last record.
	first uint64
	last  record
}

// readRecords calls each for the records of a partition, from the one that holds the sequence from to the end of the
// cut. Each span is one response, and each may keep it.
func (c *cut) readRecords(ctx context.Context, item int, from uint64, each func(span) error) error {
	p := &c.Partitions[item]
	for next := from; next < p.Next; {
		data, err := c.source.Backup(ctx, protocol.Backup{Action: protocol.BackupRecords, Cut: c.id, Item: uint32(item), Position: next})
		if err != nil {
			return err
		}
		s := span{data: data}
		for more := true; more; more = len(data) > 0 {
			r, err := parseRecord(data)
			if err == nil && (r.first > next || (r.first < next && next != from) || r.next <= next || r.next > p.Next) {
				err = fmt.Errorf("a record covers the sequences %d to %d", r.first, r.next-1)
			}
			if err != nil {
				return invalidResponse(fmt.Errorf("%v, sequence %d: %w", p, next, err))
			}
			s.first, s.last = cmp.Or(s.first, r.first), r
			data, next = data[len(r.data):], r.next
		}
		if err := each(s); err != nil {
			return err
		}
	}
	return nil
}
