package client

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// TxHandle names a prepared transaction. It stays valid across connections, processes and elections, and is comparable.
type TxHandle struct {
	Topic     string
	Partition uint16
	Group     string // the producer group
	ID        protocol.TxID
}

// txHandleSeparator cannot occur in the name of a topic or group.
const txHandleSeparator = "#"

// String returns TOPIC#PARTITION#GROUP#ID, which ParseTxHandle and the mortarmq tx commands read.
func (h TxHandle) String() string {
	return h.Topic + txHandleSeparator + strconv.Itoa(int(h.Partition)) + txHandleSeparator +
		h.Group + txHandleSeparator + h.ID.String()
}

func (h TxHandle) checkTopicAndGroup(topic, group string) error {
	if h.Topic != topic || h.Group != group {
		return fmt.Errorf("this producer is for topic %q and producer group %q", topic, group)
	}
	return nil
}

// ParseTxHandle is the inverse of TxHandle.String.
func ParseTxHandle(s string) (TxHandle, error) {
	parts := strings.SplitN(s, txHandleSeparator, 5)
	if len(parts) != 4 {
		return TxHandle{}, fmt.Errorf("transaction handle %.100q does not have the form TOPIC#PARTITION#GROUP#ID", s)
	}
	partition, err := strconv.ParseUint(parts[1], 10, 16)
	if err != nil {
		err = fmt.Errorf("partition %.20q is not a number from 0 to 65535", parts[1])
	}
	id, badID := protocol.ParseTxID(parts[3])
	for _, err := range []error{protocol.ValidateTopic([]byte(parts[0])), err, protocol.ValidateGroup([]byte(parts[2])), badID} {
		if err != nil {
			return TxHandle{}, fmt.Errorf("transaction handle: %w", err)
		}
	}
	return TxHandle{Topic: parts[0], Partition: uint16(partition), Group: parts[2], ID: id}, nil
}

// PendingTx describes a transaction that is prepared and has not ended.
type PendingTx struct {
	Handle     TxHandle
	PreparedAt time.Time // by the broker's clock
	Checks     int       // sent by the current leader
	Key        []byte
	ValueLen   int
}

// TxFilter selects pending transactions. An empty field matches all.
type TxFilter struct{ Topic, Group string }

// PendingTxs yields the pending transactions, or ends with an error. It reads page by page, so transactions that begin
// or end meanwhile may or may not appear. It covers every share of spread topics, and ends with a *ShareError at a
// replica group that does not respond.
func (c *Client) PendingTxs(ctx context.Context, filter TxFilter) iter.Seq2[PendingTx, error] {
	return func(yield func(PendingTx, error) bool) {
		err := protocol.ValidateGroup([]byte(filter.Group))
		if err == nil || filter.Group == "" {
			l := txLister{filter: filter, yield: func(tx PendingTx) bool { return yield(tx, nil) }}
			err = l.list(ctx, c)
		}
		if err != nil {
			yield(PendingTx{}, fmt.Errorf("list transactions: %w", err))
		}
	}
}

// listTxs yields the pending transactions in the Client's own replica group, page by page.
func (c *Client) listTxs(ctx context.Context, topicID uint32, group string, yield func(PendingTx) bool) error {
	request := protocol.TxList{TopicID: topicID, Group: []byte(group)}
	for {
		var page protocol.TxListResult
		payload, err := c.link.Call(ctx, request.AppendFrame(nil))
		if err == nil {
			err = page.Decode(payload)
		}
		if err != nil {
			return err
		}
		for _, e := range page.Entries {
			request.After = e.ID
			h := TxHandle{Topic: string(e.Topic), Partition: e.Partition, Group: string(e.Group), ID: e.ID}
			if !yield(PendingTx{h, time.UnixMilli(int64(e.PreparedMs)), int(e.Checks), e.Key, int(e.ValueLen)}) {
				return nil
			}
		}
		if len(page.Entries) < protocol.MaxTxListLen {
			return nil
		}
	}
}
