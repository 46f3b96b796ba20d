package httpapi

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"github.com/mortarmq/mortarmq/net/gateway"
	"github.com/mortarmq/mortarmq/protocol"
)

// settle applies how to all valid receipts. It fails unless all were confirmed.
func (a *API) settle(ctx context.Context, p *GroupPath, receipts []string, how gateway.Settlement) (settled, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	key, confirmed, others := keyOf(ctx, p), 0, receipts
	if s := a.receivers.pool.Find(key); s != nil {
		defer s.Release(nil)
		confirmed, others = s.Value.settleAll(ctx, receipts, how)
	}
	detached, err := a.settleDetached(ctx, key, others, how)
	confirmed += detached
	if all := len(receipts); err == nil && confirmed < all {
		err = problem(http.StatusConflict, "%d of %d receipts were not confirmed: they are unknown, used or expired, "+
			"or the partition or the leader has moved; unfinished messages are delivered again", all-confirmed, all)
	}
	return settled{confirmed}, err
}

// settleAll settles receipts concurrently, so that they share a commit. others are those that it does not have.
func (r receiver) settleAll(
	ctx context.Context, receipts []string, how gateway.Settlement,
) (confirmed int, others []string) {
	errs := make([]error, len(receipts))
	var settling sync.WaitGroup
	for i, handle := range receipts {
		settling.Go(func() { errs[i] = r.settle(ctx, handle, how) })
	}
	settling.Wait()
	for i, err := range errs {
		if err == nil {
			confirmed++
		} else if errors.Is(err, gateway.ErrUnknownReceipt) {
			others = append(others, receipts[i])
		}
	}
	return confirmed, others
}

func (r receiver) settle(ctx context.Context, handle string, how gateway.Settlement) error {
	if how.Action == protocol.SettleExtend {
		if !r.receipts.Extend(handle, how.Lease) {
			return gateway.ErrUnknownReceipt
		}
		return nil
	}
	m := r.receipts.Take(handle)
	if m == nil {
		return gateway.ErrUnknownReceipt
	}
	if how.Action == protocol.SettleAck {
		return m.AckSync(ctx)
	}
	return m.NackWith(how.Nack)
}

// settleDetached settles the receipts that a node has issued before it stopped, and skips all others.
func (a *API) settleDetached(
	ctx context.Context, caller gateway.Key, handles []string, how gateway.Settlement,
) (confirmed int, _ error) {
	var receipts []gateway.DetachedReceipt
	for _, handle := range handles {
		if r, err := gateway.ParseReceipt(caller, handle); err == nil {
			receipts = append(receipts, r)
		}
	}
	if len(receipts) == 0 {
		return 0, nil
	}
	c, err := a.dial(ctx)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	for _, r := range receipts {
		if err := r.Settle(ctx, c, how); err == nil {
			confirmed++
		} else if !errors.Is(err, gateway.ErrUnknownReceipt) {
			return confirmed, err
		}
	}
	return confirmed, nil
}
