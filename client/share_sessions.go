package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// otherPlacementsTimeout is how long opening a spread topic waits for the other replica groups once one has responded.
const otherPlacementsTimeout = 2 * time.Second

// sessionSet holds the sessions of a Consumer, Reader or TxProducer. It is a singleSessionSet for a plain topic, and a
// placementSessions for a spread topic.
type sessionSet[T any] interface {
	topic() Topic
	// sessions returns the open sessions in the order of their shares. The caller must not change the slice.
	sessions() []*T
	// unreachableReplicaGroups returns the sorted names of the replica groups that have no working session. The
	// function down says whether an open session has lost its connection.
	unreachableReplicaGroups(down func(*T) bool) []string
	// stop ends the set and returns its sessions, which the caller must close. No more are opened afterwards.
	stop() []*T
	// joinErrors combines one result for each session that stop returned.
	joinErrors(errs []error) error
}

// singleSessionSet is the sessionSet of a plain topic.
type singleSessionSet[T any] struct {
	initialTopic   Topic
	partitionCount *partitionCountTracker
	sessionList    []*T // of length 1
}

func newSingleSessionSet[T any](t Topic, grown *partitionCountTracker, session *T) singleSessionSet[T] {
	return singleSessionSet[T]{t, grown, []*T{session}}
}

func (s singleSessionSet[T]) topic() Topic {
	return s.partitionCount.applyTo(s.initialTopic)
}
func (s singleSessionSet[T]) sessions() []*T                                { return s.sessionList }
func (singleSessionSet[T]) unreachableReplicaGroups(func(*T) bool) []string { return nil }
func (s singleSessionSet[T]) stop() []*T                                    { return s.sessionList }
func (singleSessionSet[T]) joinErrors(errs []error) error                   { return errs[0] }

// placementSessions is the sessionSet of a spread topic, with one session for each share. It opens the sessions of
// unreachable shares and of new shares in the background. Each session reconnects by itself. When one session ends
// permanently, the whole set ends.
type placementSessions[T any] struct {
	client *Client
	// openPlacementSession opens the session of a share. It returns nil and no error if the share is not needed.
	openPlacementSession func(ctx context.Context, share *Client, slot *placementSlot[T]) (*T, error)
	// awaitSessionEnd waits until a session ends and returns the reason. It returns early when ctx ends.
	awaitSessionEnd func(ctx context.Context, session *T) error
	// tolerateDenials makes the set keep retrying a share that denies the client access, instead of ending. It applies
	// only to the shares for which Client.isForeignDeadLetterPlacement is true.
	tolerateDenials bool

	ctx                 context.Context // its cause is why the set ended
	cancel              context.CancelCauseFunc
	placementGoroutines sync.WaitGroup
	changed             chan struct{} // signals that tryOpen has updated a slot

	mu          sync.Mutex // serializes applyRoute and stop
	currentView atomic.Pointer[placementView[T]]
}

// placementView is a route with a slot for each share. It is immutable.
type placementView[T any] struct {
	route *Route
	slots []*placementSlot[T]
}

// placementSlot holds the session of one share, and the state of the attempts to open it.
type placementSlot[T any] struct {
	replicaGroup           string
	index                  int
	placementPartitionBase uint16 // the global number of the share's partition 0
	// addedLater says that the share was added after the set was opened, so all its messages are new. unneeded says
	// that placementSessions.openPlacementSession wanted no session for the share. Only the goroutine that opens the
	// share uses these two fields.
	addedLater, unneeded bool
	// notAwaited says that nothing waits for this share, which is opened in the background; see
	// skippableDeadLetterPlacements.
	notAwaited bool

	session                atomic.Pointer[T]
	opened                 chan struct{} // closed when session is set
	deadLetterTopicMissing atomic.Bool   // the replica group has no such dead-letter topic yet
	denied                 atomic.Bool   // the latest attempt was denied; see placementSessions.tolerateDenials
}

func newPlacementSessions[T any](
	c *Client, route *Route,
	open func(context.Context, *Client, *placementSlot[T]) (*T, error),
	serve func(context.Context, *T) error,
) *placementSessions[T] {
	s := &placementSessions[T]{
		client: c, openPlacementSession: open, awaitSessionEnd: serve, changed: make(chan struct{}, 1),
	}
	s.ctx, s.cancel = context.WithCancelCause(c.ctx)
	s.currentView.Store(new(placementView[T]).withRoute(route, false))
	return s
}

func (v *placementView[T]) withRoute(route *Route, late bool) *placementView[T] {
	slots := v.slots[:len(v.slots):len(v.slots)]
	for i := len(slots); i < len(route.Shares); i++ {
		slots = append(slots, &placementSlot[T]{
			replicaGroup: route.Shares[i].Group, index: i, placementPartitionBase: uint16(route.FirstPartition(i)),
			addedLater: late, opened: make(chan struct{}),
		})
	}
	return &placementView[T]{route, slots}
}

func (s *placementSessions[T]) route() *Route { return s.currentView.Load().route }

func (s *placementSessions[T]) topic() Topic { return topicOfRoute(s.route()) }

func (s *placementSessions[T]) sessions() (open []*T) {
	for _, slot := range s.currentView.Load().slots {
		if session := slot.session.Load(); session != nil {
			open = append(open, session)
		}
	}
	return open
}

// openNow opens the shares, beginning at the index from. It leaves out those that are already open or have notAwaited
// set. It fails unless all of them respond. Call it before start.
func (s *placementSessions[T]) openNow(ctx context.Context, from int) error {
	v := s.currentView.Load()
	return s.client.EachShare(ctx, *v.route, func(ctx context.Context, i int, share *Client) error {
		if i < from || v.slots[i].notAwaited || v.slots[i].session.Load() != nil {
			return nil
		}
		return s.tryOpen(ctx, share, v.slots[i])
	})
}

// tryOpen makes one attempt to open a share. A dead-letter topic that does not exist yet is no error.
func (s *placementSessions[T]) tryOpen(ctx context.Context, share *Client, slot *placementSlot[T]) error {
	session, err := s.openPlacementSession(ctx, share, slot)
	denied := (s.tolerateDenials || slot.notAwaited) && isAuthOrAccessError(err) &&
		s.client.isForeignDeadLetterPlacement(s.route(), slot.index)
	if !slot.denied.Swap(denied) && denied {
		s.client.cfg.Logger.Warn("continuing without a replica group that denies access",
			"topic", s.route().Topic, "replica_group", slot.replicaGroup, "error", err)
	}
	switch {
	case denied:
		slot.deadLetterTopicMissing.Store(false)
	case errors.Is(err, ErrUnknownTopic) && isDeadLetterTopic(s.route().Topic):
		slot.addedLater = true
		slot.deadLetterTopicMissing.Store(true)
	case err != nil:
		return err
	case session == nil:
		slot.unneeded = true
	default:
		slot.deadLetterTopicMissing.Store(false)
		slot.session.Store(session)
		close(slot.opened)
	}
	select {
	case s.changed <- struct{}{}:
	default:
	}
	return nil
}

// start watches the open sessions in the background. If the argument more is true, it also opens the remaining shares,
// and any shares that are added later.
func (s *placementSessions[T]) start(more bool) {
	v := s.currentView.Load()
	for _, slot := range v.slots {
		if more || slot.session.Load() != nil {
			s.placementGoroutines.Go(func() { s.runPlacement(slot) })
		}
	}
	if more {
		context.AfterFunc(s.ctx, s.client.watchForNewPlacements(v.route, s.applyRoute))
	}
}

// applyRoute opens the shares that a newer route adds. If err is set, it ends the set instead.
func (s *placementSessions[T]) applyRoute(route *Route, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.cancel(err)
	}
	old := s.currentView.Load()
	if s.ctx.Err() != nil || route.Epoch <= old.route.Epoch {
		return
	}
	v := old.withRoute(route, true)
	s.currentView.Store(v)
	for _, slot := range v.slots[len(old.slots):] {
		s.placementGoroutines.Go(func() { s.runPlacement(slot) })
	}
}

// runPlacement opens a share if necessary and serves its session.
func (s *placementSessions[T]) runPlacement(slot *placementSlot[T]) {
	for slot.session.Load() == nil {
		polls := slot.deadLetterTopicMissing.Load() || slot.denied.Load()
		if slot.unneeded || (polls && ctxtime.Sleep(s.ctx, deadLetterPollTicks*s.client.cfg.TickInterval) != nil) {
			return
		}
		err := s.client.openPlacement(s.ctx, s.route().Shares[slot.index],
			func(ctx context.Context, share *Client) error {
				return s.tryOpen(ctx, share, slot)
			}, nil)
		if err != nil {
			s.cancel(err)
			return
		}
	}
	s.cancel(&ShareError{Group: slot.replicaGroup, Err: s.awaitSessionEnd(s.ctx, slot.session.Load())})
}

// awaitSessions waits until every share has responded. Once the duration grace has passed or ctx has ended, one open
// share is enough.
func (s *placementSessions[T]) awaitSessions(ctx context.Context, grace time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, link.CallTimeout)
	defer cancel()
	for timer := time.After(grace); ; {
		open, missing, denied := s.countSessions()
		missing = slices.DeleteFunc(missing, s.isSkipped)
		switch {
		case s.ctx.Err() != nil:
			return s.err()
		case len(missing) == 0 && open == 0 && len(denied) > 0:
			return fmt.Errorf("replica groups %s deny access, and no other has this dead-letter topic: %w",
				strings.Join(denied, ", "), ErrUnknownTopic)
		case len(missing) == 0 && open == 0:
			return errNoDeadLetterTopic
		case len(missing) == 0:
			return nil
		case open > 0 && (timer == nil || ctx.Err() != nil):
			s.client.cfg.Logger.Warn("continuing without some replica groups until they respond",
				"topic", s.route().Topic, "replica_groups", missing)
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("no response from replica groups %s: %w", strings.Join(missing, ", "), ctx.Err())
		}
		select {
		case <-s.changed:
		case <-timer:
			timer = nil
		case <-ctx.Done():
		case <-s.ctx.Done():
		}
	}
}

// countSessions counts the open sessions, and names the replica groups that have not responded or that deny the client.
func (s *placementSessions[T]) countSessions() (open int, missing, denied []string) {
	for _, slot := range s.currentView.Load().slots {
		switch {
		case slot.session.Load() != nil:
			open++
		case slot.denied.Load():
			denied = append(denied, slot.replicaGroup)
		case !slot.deadLetterTopicMissing.Load():
			missing = append(missing, slot.replicaGroup)
		}
	}
	return open, missing, denied
}

// err returns why the set ended, nil if it has not.
func (s *placementSessions[T]) err() error {
	if s.client.ctx.Err() != nil {
		return ErrClosed
	}
	return context.Cause(s.ctx)
}

func (s *placementSessions[T]) stop() []*T {
	s.mu.Lock()
	s.cancel(ErrClosed)
	s.mu.Unlock()
	s.placementGoroutines.Wait()
	return s.sessions()
}

func (s *placementSessions[T]) unreachableReplicaGroups(down func(*T) bool) []string {
	_, groups, denied := s.countSessions()
	groups = append(groups, denied...)
	for _, slot := range s.currentView.Load().slots {
		if session := slot.session.Load(); session != nil && down(session) {
			groups = append(groups, slot.replicaGroup)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

func (s *placementSessions[T]) joinErrors(errs []error) error {
	var named []error
	for _, slot := range s.currentView.Load().slots {
		if slot.session.Load() == nil {
			continue
		}
		if errs[0] != nil {
			named = append(named, &ShareError{Group: slot.replicaGroup, Err: errs[0]})
		}
		errs = errs[1:]
	}
	return errors.Join(named...)
}
