package bench

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Versus is the default workload. It loads warm brokers through their client libraries, in short turns. It compares
// mortard with the floor, or with Config.Release, Kafka or RocketMQ if those are selected.
const Versus = "versus"

// VersusConfig holds the settings of the Versus workload. Rows, Systems, Rounds and Duration may be left empty: each
// kind of comparison has its own defaults for them.
type VersusConfig struct {
	// Rows are some of VersusRows.
	Rows []string
	// Systems are some of VersusSystems. One that is not installed is left out, unless it is also in Required.
	Systems, Required []string
	// Peers are those of VersusPeers that join the default systems.
	Peers []string
	// Rounds is how often each system is measured in a row, for Duration each time.
	Rounds   int
	Duration time.Duration
	// WarmupLimit bounds a broker's warm-up for one kind of load. Kafka begins with single publishes, and gets 2.5
	// times as long on three nodes, and twice as long on one node in the long run. mortard gets a sixth, and RocketMQ
	// a quarter after its first. A sixth also bounds the wait for a quiet disk before a latency turn.
	// In FaultRows, Kafka gets half.
	WarmupLimit time.Duration
	// BacklogBytes is the payload of a backlog of 1 KiB messages. One of 100-byte messages has half as much,
	// and RocketMQ and remote clients get a quarter of either. In steady-deletion, retention deletes a third more.
	BacklogBytes int64
	// HeapMiB is the heap of each Java broker; 0 selects a twelfth of the memory, from 1 to 6 GiB.
	HeapMiB int
	// FlushProbe runs the independent writer during SteadyRows. Its flushes raise their latency.
	FlushProbe bool

	// shortened gives each row fewer and shorter turns.
	shortened bool
	// testDiskMiB, if set, is the size of each disk in FaultRows.
	testDiskMiB int
	// testClients, if set, is the number of idle clients, which are then measured at once.
	testClients int
}

func defaultVersus() VersusConfig {
	return VersusConfig{WarmupLimit: time.Minute, BacklogBytes: 768 << 20}
}

func (v *VersusConfig) quick() {
	v.shortened, v.WarmupLimit, v.BacklogBytes = true, 10*time.Second, 128<<20
}

func (v *VersusConfig) validate() error {
	var errs []error
	among := func(what string, chosen, all []string) {
		for _, name := range chosen {
			if !slices.Contains(all, name) {
				errs = append(errs, fmt.Errorf("unknown %s %q: use some of %s", what, name, strings.Join(all, ",")))
			}
		}
	}
	among("row", v.Rows, VersusRows())
	among("system", v.Systems, VersusSystems())
	among("peer", v.Peers, VersusPeers())
	if v.WarmupLimit < 0 {
		errs = append(errs, fmt.Errorf("warmup-limit is %v: use 0 or more", v.WarmupLimit))
	}
	if v.BacklogBytes < 4*kib {
		errs = append(errs, fmt.Errorf("backlog-bytes is %d: use 4096 or more", v.BacklogBytes))
	}
	if v.HeapMiB != 0 && v.HeapMiB < 256 {
		errs = append(errs, fmt.Errorf("jvm-heap-mib is %d: use 256 or more, or 0 for the default", v.HeapMiB))
	}
	return errors.Join(errs...)
}
