package api

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

const (
	// txnRequestTimeout bounds how long a request waits for the transaction coordinator. It is below the clients' usual
	// request timeout.
	txnRequestTimeout = 25 * time.Second
	// electionWait is how long AwaitLeader waits. It is longer than a failover, but short enough for a client to move
	// on soon from a node that is cut off.
	electionWait = 3 * time.Second
	// leadershipPollInterval is how often a waiting request checks that this node still leads.
	leadershipPollInterval = 100 * time.Millisecond
)

// AwaitLeader waits up to electionWait until a leader is known. franz-go fails a transaction as soon as one
// FindCoordinator request fails, so that request should not fail during an election.
func (c *Call) AwaitLeader() {
	for deadline := time.Now().Add(electionWait); c.View.Leader < 0 && time.Now().Before(deadline); c.RefreshView() {
		select {
		case <-time.After(leadershipPollInterval):
		case <-c.Context.Done():
			return
		}
	}
}

// TransactionCaller returns the description of the caller that the transaction coordinator needs: its transactional id,
// producer and user.
func (c *Call) TransactionCaller(id string, producerID int64, epoch int16) kafkatxn.Caller {
	caller := kafkatxn.Caller{ID: id, Producer: kafkatxn.Producer{ID: producerID, Epoch: epoch}}
	caller.Admin = c.Session.Allowed(access.Need{Action: access.ManageCluster})
	if !c.Session.Fixed() {
		caller.User = c.Session.User()
	}
	caller.Users = sessionUsers{c.Session}
	return caller
}

// sessionUsers implements kafkatxn.Users with the current auth file.
type sessionUsers struct{ session *access.Session }

func (u sessionUsers) Granted(user, id string) bool {
	return u.session.UserAllowed(user, access.Need{Action: access.UseTransactionalID, Group: id})
}

func (u sessionUsers) Admin(user string) bool {
	return u.session.UserAllowed(user, access.Need{Action: access.ManageCluster})
}

// DenyOtherUsersTxnID records in the audit log that the caller was refused a transactional id that belongs to another
// user. It returns the error code for the response.
func (c *Call) DenyOtherUsersTxnID(id string) int16 {
	var owner string
	c.WithTxnCoordinator(func(m *kafkatxn.Machine) { owner = m.Owner(id) })
	c.Session.DenyOwnedID(kmsg.NameForKey(c.APIKey), id, owner)
	return ErrTransactionalIDAuthorizationFailed
}

// AuthorizeTransaction returns 0 if the caller has a grant for its transactional id. It does not check whether
// another user owns the id.
func (c *Call) AuthorizeTransaction(caller kafkatxn.Caller) int16 {
	if !caller.Admin && !c.May(access.Need{Action: access.UseTransactionalID, Group: caller.ID}) {
		return ErrTransactionalIDAuthorizationFailed // clients report this error without retrying
	}
	return 0
}

// WithTxnCoordinator runs f with exclusive access to the transaction coordinator, or returns an error code.
func (c *Call) WithTxnCoordinator(f func(*kafkatxn.Machine)) int16 {
	switch {
	case !c.View.Writable, IsSecondary(&c.View):
		return ErrNotCoordinator
	case c.View.Engine.KafkaTransactions(f) != nil:
		return ErrCoordinatorNotAvailable
	}
	return 0
}

// RunTxnRequest sends a request to the transaction coordinator and returns the result. It first waits for the earlier
// requests with the same transactional id.
//
// submit must pass done to the coordinator and return 0, or return an error code. If the coordinator is busy with
// another change of the id, RunTxnRequest waits for that change and calls submit again.
func (c *Call) RunTxnRequest(id string, submit func(done func(kafkatxn.Code)) int16) int16 {
	deadline, result := time.Now().Add(txnRequestTimeout), make(chan kafkatxn.Code, 1)
	done := func(code kafkatxn.Code) { result <- code }
	turn, first := c.TxnRequestQueues.join(id)
	defer c.TxnRequestQueues.leave(id, turn)
	if !first {
		if code := c.awaitResult(turn, deadline); code != 0 {
			return code
		}
	}
	for time.Now().Before(deadline) {
		if refused := submit(done); refused != 0 {
			return refused
		}
		if code := c.awaitResult(result, deadline); code == int16(kafkatxn.NotOwner) {
			return c.DenyOtherUsersTxnID(id)
		} else if code != int16(kafkatxn.Busy) {
			return code
		}
		code := c.WithTxnCoordinator(func(m *kafkatxn.Machine) { m.WhenIdle(id, func() { done(kafkatxn.OK) }) })
		if code == 0 {
			code = c.awaitResult(result, deadline)
		}
		if code != 0 {
			return code
		}
	}
	return ErrCoordinatorNotAvailable
}

// awaitResult waits for a result. If the deadline passes, or the context or the leadership ends, it returns a code on
// which clients look for the coordinator and retry.
func (c *Call) awaitResult(result <-chan kafkatxn.Code, deadline time.Time) int16 {
	poll := time.NewTicker(leadershipPollInterval)
	defer poll.Stop()
	for {
		select {
		case code := <-result:
			return int16(code)
		case <-c.Context.Done():
			return ErrNotCoordinator
		case now := <-poll.C:
			if v := c.Broker.View(); !v.Writable || v.Engine != c.View.Engine {
				return ErrNotCoordinator
			} else if now.After(deadline) {
				return ErrCoordinatorNotAvailable
			}
		}
	}
}

// DowngradeFencedCode translates PRODUCER_FENCED to INVALID_PRODUCER_EPOCH, for the requests and versions that do not
// define the former. It returns any other code unchanged.
func DowngradeFencedCode(code int16) int16 {
	if code == int16(kafkatxn.Fenced) {
		return ErrInvalidProducerEpoch
	}
	return code
}
