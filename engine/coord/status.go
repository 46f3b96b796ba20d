package coord

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// status is the time and role under which a turn runs. The Coordinator changes it, and its parts read it.
type status struct {
	// real and now are set at the start of each turn. now is the clock of leases, sessions and retries: real minus the
	// time for which the coordinator was frozen or the process did not run.
	real, now time.Duration
	epoch     wal.Epoch

	standby    bool   // another node leads
	deposed    bool   // this node has led and stepped down
	standbyErr error  // why this node cannot become leader
	silenced   []bool // by journal: it is being resynced, so nothing of it is applied or saved

	quarantined string // why the metadata cannot be read, or ""
	logFailed   string // why nothing can be committed any more, or ""
	frozen      string // why nothing can be committed for now, or ""
}

// journalFailed is the text for clients whose request would need the journal.
const journalFailed = "the broker's journal has failed: repair the disk and restart the broker"

func (s *status) isLeader() bool { return !s.standby && !s.deposed }

// leading returns an error unless this node leads and trusts its metadata.
func (s *status) leading() error {
	if !s.isLeader() {
		return fmt.Errorf("%s: %w", port.NotLeaderText, protocol.CodeStaleLeaderEpoch)
	}
	return s.readable()
}

// readable returns why the metadata may not be read, or nil.
func (s *status) readable() error {
	if s.quarantined != "" {
		return fmt.Errorf("the metadata log is corrupt and in quarantine: see the broker's /healthz: %w",
			protocol.CodeMetadataQuarantined)
	}
	return nil
}

// writable returns why the metadata may not be changed, or nil.
func (s *status) writable() error {
	switch {
	case s.quarantined != "":
		return s.readable()
	case s.logFailed != "":
		return fmt.Errorf("%s: %w", journalFailed, protocol.CodeMetadataReadOnly)
	case s.frozen != "":
		return fmt.Errorf("%s: %w", s.frozen, protocol.CodeMetadataReadOnly)
	}
	return nil
}

// missing returns err, the result (possibly nil) for something that does not exist here. A frozen node returns why it
// is frozen instead: it may be cut off, and a newer leader may have what was asked for.
func (s *status) missing(err error) error {
	if s.frozen != "" {
		return s.writable()
	}
	return err
}
