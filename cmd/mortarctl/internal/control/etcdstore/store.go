// Package etcdstore keeps the controller's registry in etcd and elects the controller there. It is the only package that links etcd's client.
//
// Under the prefix, registry/ holds the records, the key revision is rewritten by every change, and election/ holds one key per candidate.
package etcdstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/netdial"
)

const (
	// requestTimeout bounds one request with its retries. Without it, etcd's client waits for a connection forever.
	requestTimeout = 10 * time.Second
	// firstAttemptTimeout is how long a silent member holds up a request. It doubles each time, so that a slow etcd can still answer.
	firstAttemptTimeout = 2 * time.Second
	retryPause          = 100 * time.Millisecond
	// recheckInterval is how long Wait relies on a watch, which misses changes if etcd is emptied or restored.
	recheckInterval = 2 * time.Second
)

// errDeposed reports that the controller's key has left the election.
var errDeposed = errors.New("this controller is no longer the elected one")

// Config says how to reach etcd.
type Config struct {
	Endpoints []string
	// Prefix starts every key, so that several deployments can share an etcd.
	Prefix string
	// TLS is called for each connection, and Password for each login. Either may be nil.
	TLS      func() *tls.Config
	User     string
	Password func() string
}

// Error is a failure of etcd, or of the connection to it.
type Error struct {
	Endpoints []string
	Err       error
}

func (e *Error) Error() string {
	return fmt.Sprintf("etcd at %s: %v", strings.Join(e.Endpoints, ","), e.Err)
}

func (e *Error) Unwrap() error { return e.Err }

// Refused reports whether etcd rejected the credentials or denied access.
func (e *Error) Refused() bool {
	return errors.Is(e.Err, rpctypes.ErrAuthFailed) || errors.Is(e.Err, rpctypes.ErrPermissionDenied) || errors.Is(e.Err, rpctypes.ErrUserEmpty)
}

// Store is a control.Store in etcd.
type Store struct {
	client    *clientv3.Client
	close     context.CancelFunc
	endpoints []string
	prefix    string
	// fence holds while this process is the elected controller. It is empty for an operator's store.
	fence []clientv3.Cmp
	// lastFailure keeps gRPC's account of the latest request, such as a TLS error. etcd's client reduces it to "deadline exceeded".
	lastFailure atomic.Pointer[string]
}

// Open prepares a client, and authenticates if there is a user. ctx bounds only that.
func Open(ctx context.Context, c Config) (*Store, error) {
	life, cancel := context.WithCancel(context.Background())
	s := &Store{close: cancel, endpoints: c.Endpoints, prefix: strings.TrimSuffix(c.Prefix, "/") + "/"}
	defer context.AfterFunc(ctx, cancel)()
	reconnect := backoff.DefaultConfig
	reconnect.BaseDelay, reconnect.MaxDelay = 100*time.Millisecond, time.Second
	password := ""
	if c.Password != nil {
		password = c.Password()
	}
	var err error
	s.client, err = clientv3.New(clientv3.Config{
		Context: life, Endpoints: c.Endpoints, Username: c.User, Password: password,
		DialTimeout: requestTimeout, DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 5 * time.Second,
		Logger: zap.NewNop(),
		DialOptions: append(c.credentialOptions(),
			grpc.WithChainUnaryInterceptor(s.noteFailure),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff: reconnect, MinConnectTimeout: netdial.LookupTimeout + requestTimeout,
			}),
		),
	})
	if err != nil {
		cancel()
		return nil, s.explain(cmp.Or(ctx.Err(), err))
	}
	return s, nil
}

// Close ends all requests.
func (s *Store) Close() {
	s.close()
	s.client.Close()
}

func (s *Store) noteFailure(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, cc, opts...)
	s.lastFailure.Store(new(status.Convert(err).Message()))
	return err
}

func (s *Store) explain(err error) error {
	if last := s.lastFailure.Load(); last != nil && errors.Is(err, context.DeadlineExceeded) {
		if cause, ok := strings.CutPrefix(*last, "latest balancer error: "); ok {
			err = fmt.Errorf("%w: %s", err, cause)
		}
	}
	return &Error{s.endpoints, err}
}

func (s *Store) revisionKey() string { return s.prefix + "revision" }
func (s *Store) recordsKey() string  { return s.prefix + "registry/" }
func (s *Store) electionKey() string { return s.prefix + "election" }

// txn runs ops if the fence holds.
func (s *Store) txn(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	resp, err := s.txnIf(ctx, s.fence, ops)
	if err == nil && !resp.Succeeded {
		return nil, errDeposed
	}
	return resp, err
}

// txnIf runs ops if all conditions hold. It retries when a member fails or etcd changes its leader, which etcd's client
// does not do for transactions. ops must therefore be safe to run twice.
func (s *Store) txnIf(
	ctx context.Context, conditions []clientv3.Cmp, ops []clientv3.Op,
) (*clientv3.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), requestTimeout)
	defer cancel()
	for timeout := firstAttemptTimeout; ; {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		resp, err := s.client.Txn(attempt).If(conditions...).Then(ops...).Commit()
		cancel()
		switch {
		case err == nil:
			return resp, nil
		case ctx.Err() != nil || !transient(err):
			return nil, s.explain(err)
		case errors.Is(err, context.DeadlineExceeded):
			timeout *= 2
		}
		select {
		case <-ctx.Done():
			return nil, s.explain(fmt.Errorf("%w: %w", ctx.Err(), err))
		case <-time.After(retryPause):
		}
	}
}

// transient reports whether another member, or the same one after an election, may succeed. etcd 3.4 can report an expired deadline
// before the client does, as text with an unknown code.
func transient(err error) bool {
	code := status.Code(err)
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = e.Code()
	}
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded) ||
		status.Convert(err).Message() == context.DeadlineExceeded.Error()
}

// revisionOf returns the registry's revision from a transaction that first read the revision key. An empty registry is at 0.
func revisionOf(resp *clientv3.TxnResponse) int64 {
	if kvs := resp.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
		return kvs[0].ModRevision
	}
	return 0
}

// Read implements control.Store.
func (s *Store) Read(ctx context.Context) (int64, map[string][]byte, error) {
	resp, err := s.txn(ctx, clientv3.OpGet(s.revisionKey()), clientv3.OpGet(s.recordsKey(), clientv3.WithPrefix()))
	if err != nil {
		return 0, nil, err
	}
	records := map[string][]byte{}
	for _, kv := range resp.Responses[1].GetResponseRange().Kvs {
		records[strings.TrimPrefix(string(kv.Key), s.recordsKey())] = append([]byte{}, kv.Value...) // nil would mean absent
	}
	return revisionOf(resp), records, nil
}

// Write implements control.Store. Comparing the revision keeps a retry from applying the writes twice.
func (s *Store) Write(ctx context.Context, revision int64, writes map[string][]byte) (int64, error) {
	ops := []clientv3.Op{clientv3.OpPut(s.revisionKey(), "")}
	for key, value := range writes {
		if value == nil {
			ops = append(ops, clientv3.OpDelete(s.recordsKey()+key))
		} else {
			ops = append(ops, clientv3.OpPut(s.recordsKey()+key, string(value)))
		}
	}
	unchanged := clientv3.Compare(clientv3.ModRevision(s.revisionKey()), "=", revision)
	// The transaction is not nested in the fence's, because etcd 3.4 checks no permissions within a nested one.
	resp, err := s.txnIf(ctx, append([]clientv3.Cmp{unchanged}, s.fence...), ops)
	if err != nil {
		return 0, err
	}
	if resp.Succeeded {
		return resp.Header.Revision, nil
	}
	if _, err := s.txn(ctx, clientv3.OpGet(s.revisionKey())); err != nil { // was it the fence?
		return 0, err
	}
	return 0, control.ErrConflict
}

// Wait implements control.Store. It keeps one watch, because etcd's client logs in again for each one that it opens.
func (s *Store) Wait(ctx context.Context, revision int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	recheck := time.NewTicker(recheckInterval)
	defer recheck.Stop()
	var watch clientv3.WatchChan
	for {
		resp, err := s.txn(ctx, clientv3.OpGet(s.revisionKey()))
		if err != nil || revisionOf(resp) != revision {
			return err
		}
		if watch == nil {
			watch = s.client.Watch(ctx, s.revisionKey(), clientv3.WithRev(resp.Header.Revision+1))
		}
		for woken := false; !woken; {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-recheck.C:
				woken = true
			case event, open := <-watch:
				if woken = len(event.Events) > 0; !open {
					watch = nil // it is reopened after the next tick, so a watch that keeps failing is no busy loop
				}
			}
		}
	}
}
