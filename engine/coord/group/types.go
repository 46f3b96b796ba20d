// Package group decides who is a member of a consumer group and who owns which partition.
//
// The package is pure: a Machine is stepped with the time and one event, and returns effects. It has no I/O, clock,
// goroutine or lock. Its caller, the coordinator, proposes the requested changes to the metadata log, reports their
// commit, sends the notices (ASSIGN and REVOKE) and responses, and starts and stops delivery.
//
// # How a partition changes owner
//
// A partition has an owner, which consumes it now, and a target, which the latest assignment chose for it.
//
//	free --------- Assigned(owner, new ownership epoch) committed --> assigned: ASSIGN is repeated
//	assigned ----- CONTROL_ACK -----------------------------------> installed: Install, delivery runs
//	installed ---- another target committed ----------------------> revoking: Drain, REVOKE is repeated
//	revoking ----- CONTROL_ACK, or Handover + RevokeTimeout -------> released: Remove, delivery has stopped
//	released ----- Assigned(target, new ownership epoch) committed -> assigned (to the other member)
//	any ---------- its owner leaves or is removed ----------------> free
//
// If a REVOKE times out, the partition is taken anyway, but the REVOKE is repeated until the member confirms it. A
// member that was disconnected thus learns of the loss when it rejoins. This is not persisted: if the broker restarts
// meanwhile, the member still believes that it owns the partition, and the ownership epoch fences its requests.
//
// In a broadcast group every member owns every partition. There are no handovers and no REVOKEs, and the ownership
// epoch of a member's partitions is the membership epoch at which it joined.
//
// In a work queue (Options.Shared) partitions have no owner, so there are members but no assignments and no notices.
//
// At most one batch of changes (removals, joins, one assignment) is in flight, and later changes wait for it. The
// machine's epochs and owners are therefore always the committed ones, and no response or notice can reveal an
// uncommitted epoch.
//
// A batch that changes the members costs one pass over members and partitions. One that only completes handovers costs
// time proportional to their number.
//
// This package is part of the broker and is not meant for applications, which use package client.
package group

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Timeouts. They affect only liveness; safety depends on the epochs alone.
const (
	// SessionTimeout is how long a member may send nothing.
	SessionTimeout = 10 * time.Second
	// LostTimeout is how long a member whose connection closed has to rejoin.
	LostTimeout = 3 * time.Second
	// AssignTimeout is how long a member may take to confirm ASSIGN.
	AssignTimeout = 10 * time.Second
	// RevokeTimeout is how long a member may take to confirm REVOKE before the partition is taken from it anyway.
	RevokeTimeout = 5 * time.Second
	// NoticeRepeat is the interval at which an unconfirmed notice is resent.
	NoticeRepeat = time.Second
	// ProposeRetry is the time until a change that the metadata log refused is proposed again.
	ProposeRetry = time.Second
)

// MaxWaiting limits the joins that wait for the batch in flight. Further ones get protocol.CodeBackpressure.
const MaxWaiting = 1024

// MaxBroadcastAssignments limits a broadcast group's members times partitions. A join beyond it gets
// protocol.CodeGroupAssignmentLimit.
const MaxBroadcastAssignments = 1 << 16

// The default member limits. For a group that assigns partitions, the limit is the number of partitions or
// minDefaultMemberLimit, whichever is larger.
const (
	minDefaultMemberLimit       = 10
	defaultBroadcastMemberLimit = 1000
	defaultWorkQueueMemberLimit = 10000
)

// Options configures a Machine.
type Options struct {
	Group    uint16
	Topic    uint16
	Strategy Strategy
	// Broadcast gives every member every partition.
	Broadcast bool
	// Shared makes the group a work queue, whose members take messages from any partition and own none.
	Shared bool
	// MaxMembers limits the number of members; 0 means the default for the kind of group.
	MaxMembers int
	// Member ids start after MemberBase, and notice ids after NoticeBase. Member ids also continue after
	// State.LastMember, so MemberBase only has to differ between groups. Notice ids are not persisted, so a new Machine
	// with the same NoticeBase repeats the ids of an earlier one.
	MemberBase uint64
	NoticeBase uint64
	// Handover is how long the application's message handlers may keep running after their member is sent a REVOKE.
	// RevokeTimeout starts when that time is over.
	Handover time.Duration
	// IdleExpiry is how long the group may be without members before the machine emits Expire. 0 means that the group
	// never expires.
	IdleExpiry time.Duration
	// Share is the zero value unless the topic is a placement of a spread topic.
	Share Share
}

// State is the group's committed state in the metadata log. A Machine starts from it.
type State struct {
	MembershipEpoch uint32
	AssignmentEpoch uint32
	LastOwnership   uint64 // the highest ownership epoch issued so far
	LastMember      uint64 // the highest member id issued so far
	// Members is sorted by id.
	Members []MemberState
	// Parts has one element per partition of the topic. A broadcast group or a work queue uses only its length.
	Parts []PartState
}

// MemberState is one member in the metadata log.
type MemberState struct {
	ID        uint64
	JoinEpoch uint32
}

// PartState is the ownership of one partition as the metadata log stores it. Owner is the member that has the partition
// now, and Target is the member that should have it. A member id of 0 means none.
type PartState struct {
	Owner          uint64
	OwnershipEpoch uint64
	Target         uint64
}

// EventKind says what happened. The comment of each kind names the fields of Event that it uses.
type EventKind uint8

const (
	// Join asks for a new member. It uses Ref, Session and Consumer.
	Join EventKind = iota + 1
	// Rejoin binds an existing member to a new session after a lost connection. It uses Ref, Session, Member and
	// Consumer.
	Rejoin
	// Heartbeat checks a member's epochs and keeps the member alive. It uses Ref, Session, Member, MembershipEpoch and
	// AssignmentEpoch.
	Heartbeat
	// Leave removes a member at its own request. It uses Ref, Session and Member.
	Leave
	// Touch tells the machine that the client of Member last sent something at the time At. That keeps the member
	// alive.
	Touch
	// SessionClosed tells the machine that the connection of Session has closed.
	SessionClosed
	// Confirm passes the machine a CONTROL_ACK, with which a member confirms an ASSIGN or REVOKE. It uses Session and
	// Ack. It is harmless if it matches no notice.
	Confirm
	// Committed tells the machine that the next change of its last Propose effect is committed.
	Committed
	// Refused tells the machine that the metadata log accepted none of the changes of its last Propose effect.
	Refused
	// Configure replaces the settings Strategy, MaxMembers, Handover and IdleExpiry, and restarts the idle time. A
	// REVOKE in progress keeps its deadline, and a lower MaxMembers removes nobody.
	Configure
	// Close tells the machine that the group was deleted. The members get the error in Code and Text.
	Close
	// Tick makes the machine handle the timeouts that are due; see Machine.Deadline.
	Tick
	// Used tells the machine that the group was used although it has no members. That restarts its idle time.
	Used
	// Grow tells the machine that the topic's partition count has risen to Partitions.
	Grow
	// Vacate revokes every partition, so that the members can finish their messages before the machine is replaced;
	// see Machine.Vacated. The caller must refuse all later proposals, and pass no more joins or rejoins.
	Vacate
)

// Event is one input of a Machine. Which fields are used depends on Kind.
type Event struct {
	Kind EventKind
	// Ref is the caller's id for a request, which gets exactly one Answer.
	Ref uint64
	// Session is the caller's id for one subscription of one connection. It is never 0 and never reused.
	Session uint64
	Member  uint64
	// Consumer is the id under which a consumer of a spread topic joins in every replica group. It is 0 if the consumer
	// gave none.
	Consumer uint64

	MembershipEpoch uint32
	AssignmentEpoch uint32
	Ack             protocol.ControlAck
	At              time.Duration
	Strategy        Strategy
	MaxMembers      int
	Code            protocol.ErrorCode
	Text            string
	Handover        time.Duration
	IdleExpiry      time.Duration
	Partitions      int
}

// EffectKind says what the caller has to do.
type EffectKind uint8

const (
	// Propose asks the caller to append Changes to the metadata log, in this order. The caller then sends one Committed
	// event for each change, or one Refused event for all of them.
	Propose EffectKind = iota + 1
	// Answer responds to the request Ref: with the error Code and Text, or with success if Code is 0. After a join,
	// Member, MembershipEpoch and AssignmentEpoch are those of the member, which is now bound to Session.
	Answer
	// Send asks the caller to send the ASSIGN or REVOKE in Notice to the client of Session.
	Send
	// Confirmed tells the caller that the member of Session has confirmed a newer assignment epoch, AssignmentEpoch.
	Confirmed
	// Install starts delivery of Partition to Session under OwnershipEpoch.
	Install
	// Drain stops new deliveries of Partition; what is in flight may still be acknowledged.
	Drain
	// Remove ends delivery of Partition under OwnershipEpoch. If Graceful is set, the messages in flight become
	// available again without counting as failed attempts.
	Remove
	// End terminates Session, because its member was removed or has rejoined on another session. Code and Text are the
	// error for further requests on Session. Code is 0 after a Leave.
	End
	// Forget asks the caller to delete the cursors of Member, whose removal from a broadcast group is committed.
	Forget
	// Overdue tells the caller that Partition is being taken from Member before the member has finished with it. Either
	// the REVOKE timed out, or the member responded to it with ERROR.
	Overdue
	// Expire asks for the deletion of a group that has been idle for IdleExpiry. It is repeated until the group is
	// closed or used.
	Expire
)

// Effect is one output of a Machine. Which fields are used depends on Kind.
type Effect struct {
	Kind    EffectKind
	Ref     uint64
	Session uint64
	Member  uint64

	Partition       uint16
	OwnershipEpoch  uint64
	MembershipEpoch uint32
	AssignmentEpoch uint32
	Graceful        bool
	Code            protocol.ErrorCode
	Text            string
	Notice          protocol.Notice
	Changes         []Change
}

// Effects collects the outputs of a Step, in the order in which they must be carried out. The caller resets it between
// steps.
type Effects struct{ List []Effect }

func (fx *Effects) add(e Effect) { fx.List = append(fx.List, e) }

// Reset empties the list and keeps its memory.
func (fx *Effects) Reset() {
	clear(fx.List)
	fx.List = fx.List[:0]
}

// ChangeKind says what a Change does.
type ChangeKind uint8

const (
	// Joined adds Member.
	Joined ChangeKind = iota + 1
	// Left removes Member and frees what it owns.
	Left
	// Assigned changes which members own, or should own, the partitions in Parts.
	Assigned
)

// Change is one mutation of the group for the metadata log. Its epochs are the group's epochs after the mutation.
// AssignmentEpoch is set only if Kind is Assigned.
type Change struct {
	Kind   ChangeKind
	Member uint64
	// Session is set if Kind is Joined. It is the joining member's session, or 0 if that connection has closed. It is
	// not persisted.
	Session         uint64
	MembershipEpoch uint32
	AssignmentEpoch uint32
	// Parts is sorted by partition.
	Parts []PartChange
}

// PartChange records that Member should own Partition. If OwnershipEpoch is not 0, Member becomes the owner at once,
// under that epoch. If it is 0, the present owner has to give the partition up first.
type PartChange struct {
	Partition      uint16
	Member         uint64
	OwnershipEpoch uint64
}
