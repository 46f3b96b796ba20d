package sim

import (
	"os"
	"strconv"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

// seedsHere is how many seeds the package's own tests run; make sim runs more.
const seedsHere = 40

func TestSim_NothingAcknowledgedIsLost(t *testing.T) {
	if v := os.Getenv("MORTARMQ_SIM_SEED"); v != "" {
		seed, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		logs, _ := strconv.Atoi(os.Getenv("MORTARMQ_SIM_LOGS"))
		r := Run(Options{Seed: seed, Logs: logs, Log: os.Stderr})
		t.Log(r.Trace)
		if r.Failure != "" {
			t.Error(r.Failure)
		}
		return
	}
	o := ManyOptions{First: 1, Count: seedsHere}
	if testsize.Short(t) {
		o.Count /= 4
	}
	s := RunMany(o)
	for _, f := range s.Failures {
		t.Errorf("seed %d: %s\n%s", f.Seed, f.Failure, f.Trace)
	}
	if s.Acknowledged == 0 {
		t.Error("nothing was acknowledged")
	}
}

// This seed once gave a run in which a deposed leader joins with an outdated log end, and
// its first FLUSHED reaches the new leader too early.
func TestSim_AFollowerRepeatsAFlushedThatTheLeaderMissed(t *testing.T) {
	if r := Run(Options{Seed: 108261, Logs: -1}); r.Failure != "" {
		t.Errorf("%s\n%s", r.Failure, r.Trace)
	}
}

// This seed once gave a run in which a leader's clock is 15 s behind,
// so the final reader has to wait for three delayed messages. Unless it
// acknowledges the others, their last attempts go out one at a time and hold those three back.
func TestSim_TheFinalReaderDoesNotHoldBackDelayedMessages(t *testing.T) {
	if r := Run(Options{Seed: 7125412, Logs: -1}); r.Failure != "" {
		t.Error(r.Trace)
	}
}

// This seed once gave a run in which a host is suspended while the writeback of its last message is deferred.
func TestSim_RetentionRemovesAMessageWhoseWritebackWasDeferred(t *testing.T) {
	if r := Run(Options{Seed: 860736986, Logs: -1}); r.Failure != "" {
		t.Error(r.Trace)
	}
}

// This seed once gave a run in which a node continues alone after it has caught up only one of its journals.
func TestSim_ASurvivorServesTheMessagesAfterAHole(t *testing.T) {
	if r := Run(Options{Seed: 7000188, Logs: -1}); r.Failure != "" {
		t.Error(r.Trace)
	}
}

// This seed once gave a run in which a node loses power before it has stored the time, and then forms a quorum with a
// node whose clock is behind.
func TestSim_ANodeWithoutAStoredTimeTakesTheEarlierClock(t *testing.T) {
	if r := Run(Options{Seed: 7002851, Logs: -1}); r.Failure != "" {
		t.Error(r.Trace)
	}
}

// TestSim_SeveralLogs has two journals on each node.
func TestSim_SeveralLogs(t *testing.T) {
	o := ManyOptions{First: 1, Count: seedsHere / 2, Run: Options{Logs: 2}}
	if testsize.Short(t) {
		o.Count /= 4
	}
	s := RunMany(o)
	for _, f := range s.Failures {
		t.Errorf("seed %d: %s\n%s", f.Seed, f.Failure, f.Trace)
	}
	if s.Acknowledged == 0 {
		t.Error("nothing was acknowledged")
	}
}

// These seeds lie outside the range of make sim. A change to the simulator's random draws gives them other runs.
func TestSim_RareFailuresStayFixed(t *testing.T) {
	for seed, what := range map[uint64]string{
		53005606:  "a sweep that began with quarantined metadata waits forever once a catch-up starts",
		9260:      "a leader whose clock is behind stamps a dead letter too early for TRACE to find it",
		4401:      "a catch-up discards pending rounds whose records recovery has cut from the segments",
		10554:     "the end of a transfer that a reopened engine ignores delays the next catch-up request",
		14544:     "the same, after a purge of reused topic ids",
		16867:     "recovery replays rounds that were given up before a catch-up purged their topic",
		545107:    "a new timer store gets the id of one that the metadata has lost, and trims its parcels",
		601181:    "without journal 0, a metadata snapshot has a trim whose plan is lost",
		2127263:   "the same for the first delayed parcels of a partition that ends before the trim",
		2001158:   "a survivor has the rows of parcels, but its metadata lacks their topic",
		2986:      "just after a catch-up, a survivor has the rows of parcels but not their records",
		1080142:   "a lost journal had the parcels of messages that are still in their segments",
		47000296:  "the check misses parcels in a survivor's timer store, which has the id of a lost topic",
		7010470:   "the check expects a size limit to spare the last messages of one of several producers",
		7015383:   "a node that is killed before it stores the time takes a jump of its clock for the true time",
		7019917:   "the check expects messages to age while the only two nodes disagree about the time",
		7118081:   "a leader with a hung disk says that a committed sequence is beyond the end",
		8005121:   "a survivor whose metadata lacks the topic of its parcels must report the loss and keep its segments",
		75000522:  "the same for the timer store, where retention must not end the loss",
		8201717:   "a node that resumes from a pause must take no clock step from a report that waited for it",
		85001751:  "a burst of reports after a pause must not let a wrong clock pass as agreeing",
		86018896:  "segments must stay while a full disk leaves their parcels only in the journal",
		90200724:  "a purge between two parcels that are being merged must not lower the reported first sequence",
		90209866:  "a full follower that continues alone must report the parcels that it removed on the leader's word",
		90211757:  "a node that continues alone must not advance a partition into a pending batch",
		90214073:  "a former leader whose stalled write fails must not recover from that disk before a restart",
		8104488:   "a snapshot loses the due time of a retry whose dead-letter request never commits",
		9305447:   "a start must not rely on an outdated checkpoint table that the disk has returned twice",
		911367:    "a node continues alone with a journal that still has the deleted topic of a reused id",
		582388204: "a leader that hands over with a full disk is elected again, because both followers are incomplete",
	} {
		if r := Run(Options{Seed: seed, Logs: -1}); r.Failure != "" {
			t.Errorf("seed %d, %s: %s", seed, what, r.Failure)
		}
	}
}

func TestSim_ASeedIsReplayedExactly(t *testing.T) {
	a, b := Run(Options{Seed: 77}), Run(Options{Seed: 77})
	if a.Digest != b.Digest || a.Acknowledged != b.Acknowledged || a.Simulated != b.Simulated {
		t.Errorf("two runs of a seed: %x, %d acknowledged, %v; and %x, %d, %v", a.Digest, a.Acknowledged, a.Simulated, b.Digest, b.Acknowledged, b.Simulated)
	}
}

// TestSim_KeepsNoFiles: hundreds of thousands of runs in one process, with nodes that are killed again and again, must not
// run out of descriptors.
func TestSim_KeepsNoFiles(t *testing.T) {
	open := func() int {
		list, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(list)
	}
	Run(Options{Seed: 1})
	before := open()
	for seed := uint64(2); seed < 6; seed++ {
		Run(Options{Seed: seed})
	}
	if after := open(); after != before {
		t.Errorf("%d files are open after four runs, %d before them", after, before)
	}
}

func TestSummary_NamesWhatOccurredTooRarely(t *testing.T) {
	s := Summary{Seeds: 200, In: map[string]uint64{}}
	for _, what := range Required() {
		s.In[what] = 2
	}
	if m := s.Missing(); len(m) > 0 {
		t.Errorf("missing: %v, although all occurred in 1 %% of the seeds", m)
	}
	s.In[learner] = 1
	if m := s.Missing(); len(m) != 1 || m[0] != learner {
		t.Errorf("missing: %v, want %s", m, learner)
	}
}
