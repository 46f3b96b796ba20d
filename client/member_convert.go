package client

import (
	"context"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// idleLanesPollInterval is how often a member whose group has become a work queue checks for running handlers.
const idleLanesPollInterval = 10 * time.Millisecond

// trySwitchToShared prepares the member to subscribe to a shared group, and reports whether it should. The settings
// with which the member has joined do not matter: it follows a change of kind like any other change of its group.
func (mb *member) trySwitchToShared(ctx context.Context) bool {
	if mb.status().inSharedGroup {
		return false
	}
	if mb.hasJoined() {
		mb.abandonMembership()
	}
	for !mb.switchToSharedIfIdle() {
		if ctxtime.Sleep(ctx, idleLanesPollInterval) != nil {
			return false
		}
	}
	return true
}

// switchToSharedIfIdle makes the switch unless a worker holds a lane. Such a worker reads the kind of group without
// the lock, and must release its lane by the rules under which it claimed it.
func (mb *member) switchToSharedIfIdle() bool {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for _, part := range mb.partitionsByID {
		if slices.ContainsFunc(part.lanes, func(l *messageLane) bool { return l.busy }) {
			return false
		}
	}
	mb.dispatcher.isSharedGroup, mb.dispatcher.lanesPerPartition, mb.slotAccount = true, 1, newSlotAccount(mb)
	mb.credit.slotAccount = mb.slotAccount
	return true
}
