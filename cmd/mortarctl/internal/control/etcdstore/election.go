package etcdstore

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	// leaseSeconds is how long a controller that was killed keeps the others waiting.
	leaseSeconds = 5
	// resignTimeout is how long a controller that stops tries to hand over. After that, its lease has to expire.
	resignTimeout = 2 * time.Second
)

var errLeaseLost = errors.New("the controller's lease has expired")

// Campaign joins the election under a name, calls standby, and calls lead once elected. From then on the store works only while this
// process stays elected, and lead's context ends when it does not. Campaign closes the store before it returns.
func (s *Store) Campaign(ctx context.Context, name string, standby func(), lead func(context.Context) error) error {
	defer s.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The election resigns with the client's context, and would wait forever for an etcd that is down.
	context.AfterFunc(ctx, func() { time.AfterFunc(resignTimeout, s.close) })

	grantCtx, cancelGrant := context.WithTimeout(ctx, requestTimeout)
	lease, err := s.client.Grant(grantCtx, leaseSeconds)
	cancelGrant()
	if err != nil {
		return s.explain(err)
	}
	session, err := concurrency.NewSession(s.client, concurrency.WithLease(lease.ID), concurrency.WithTTL(leaseSeconds))
	if err != nil {
		return s.explain(err)
	}
	defer session.Close() // revokes the lease, so that the next controller need not wait
	defer cancel(nil)
	go func() {
		<-session.Done()
		cancel(errLeaseLost)
	}()

	standby()
	election := concurrency.NewElection(session, s.electionKey())
	// A member that is cut off from its leader must end the watch, or a standby would never learn that its turn has come.
	if err = election.Campaign(clientv3.WithRequireLeader(ctx), name); err != nil {
		err = s.explain(err)
	} else {
		s.fence = []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())}
		err = lead(ctx)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// Controllers returns the names of the running controllers, the elected one first.
func (s *Store) Controllers(ctx context.Context) ([]string, error) {
	resp, err := s.txn(ctx, clientv3.OpGet(s.electionKey()+"/", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)))
	if err != nil {
		return nil, err
	}
	var names []string
	for _, kv := range resp.Responses[0].GetResponseRange().Kvs {
		names = append(names, string(kv.Value))
	}
	return names, nil
}
