package coord

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// nodeStatus holds the time of the current turn, and the node's role and health. The Coordinator changes it, and the
// other components only read it.
type nodeStatus struct {
	// monotonicNow and leaseNow are set at the start of each turn. leaseNow is the clock of leases, sessions and
	// retries: monotonicNow minus the time for which the coordinator was frozen or the process did not run.
	monotonicNow, leaseNow time.Duration
	epoch                  wal.Epoch

	isFollower       bool   // another node leads
	deposed          bool   // this node has led and stepped down
	followerApplyErr error  // why this node cannot become leader
	journalResyncing []bool // by journal: set during a resync, when nothing of the journal is applied or saved

	quarantineReason string // why the metadata cannot be read, or ""
	logFailure       string // why nothing can be committed any more, or ""
	frozenReason     string // why nothing can be committed for now, or ""
}

// journalFailedText is the error text for requests that need a write after a journal has failed.
const journalFailedText = "the broker's journal has failed: repair the disk and restart the broker"

func (s *nodeStatus) isLeader() bool { return !s.isFollower && !s.deposed }

// checkLeader returns an error unless this node leads and trusts its metadata.
func (s *nodeStatus) checkLeader() error {
	if !s.isLeader() {
		return fmt.Errorf("%s: %w", port.NotLeaderText, protocol.CodeStaleLeaderEpoch)
	}
	return s.checkReadable()
}

// checkReadable returns why the metadata may not be read, or nil.
func (s *nodeStatus) checkReadable() error {
	if s.quarantineReason != "" {
		return fmt.Errorf("the metadata log is corrupt and in quarantine: see the broker's /healthz: %w",
			protocol.CodeMetadataQuarantined)
	}
	return nil
}

// checkWritable returns why the metadata may not be changed, or nil.
func (s *nodeStatus) checkWritable() error {
	switch {
	case s.quarantineReason != "":
		return s.checkReadable()
	case s.logFailure != "":
		return fmt.Errorf("%s: %w", journalFailedText, protocol.CodeMetadataReadOnly)
	case s.frozenReason != "":
		return fmt.Errorf("%s: %w", s.frozenReason, protocol.CodeMetadataReadOnly)
	}
	return nil
}

// notFoundError returns the result of a request for something that does not exist on this node. That is normally err,
// which may be nil. A frozen node returns the reason for the freeze instead, because it may be cut off from a newer
// leader that has what was asked for.
func (s *nodeStatus) notFoundError(err error) error {
	if s.frozenReason != "" {
		return s.checkWritable()
	}
	return err
}
