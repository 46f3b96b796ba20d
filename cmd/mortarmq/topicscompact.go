package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/internal/parse"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// maxCompactionLag is the longest maximum lag that the broker honors.
const maxCompactionLag = 24 * time.Hour

// compactionTimes are the settings of compaction that are durations.
var compactionTimes = []struct{ flag, key, help string }{
	{"compact-min-lag", "compact_min_lag_ms", "keep every message for at least this `duration` before compacting it"},
	{"compact-max-lag", "compact_max_lag_ms", "compact a partition once a message has waited this `duration`; at most 1d"},
	{"compact-tombstone", "compact_tombstone_ms", "keep the tombstone of a deleted key for this `duration`; default 1d"},
}

func addCompactionFlags(f *pflag.FlagSet) {
	f.Bool("compact", false, "keep only the newest message of each key")
	for _, t := range compactionTimes {
		f.String(t.flag, "", t.help)
	}
}

// addCompaction adds the settings of compaction that were given.
func (s namedSettings) addCompaction(f *pflag.FlagSet) error {
	if f.Changed("compact") {
		s["compact"], _ = f.GetBool("compact") // addCompactionFlags has defined it
	}
	for _, t := range compactionTimes {
		if !f.Changed(t.flag) {
			continue
		}
		text := f.Lookup(t.flag).Value.String()
		d, err := parse.Duration(text)
		if err != nil {
			return exit.Usagef("--%s is %q: use a duration such as 10m or 1d", t.flag, text)
		}
		if t.flag == "compact-max-lag" && d > maxCompactionLag {
			return exit.Usagef("--%s is %q: use at most 1d, after which a partition is always compacted", t.flag, text)
		}
		s[t.key] = d.Milliseconds()
	}
	return nil
}

// describeCompaction writes the lines of a topic that may be compacted, and notes a stall.
func describeCompaction(inv *invocation.Invocation, w io.Writer, c *stat.Compaction) {
	if c == nil {
		return
	}
	fmt.Fprintf(w, "compact\t%t\ncompacted_messages\t%d\ncompacted_bytes\t%d\nuncompacted_bytes\t%d\n",
		c.Active, c.Survivors, c.SurvivorBytes, c.UncompactedBytes)
	if c.StalledGroup != "" {
		inv.Note("compaction is stalled: group %q has not finished its messages", c.StalledGroup)
	} else if c.Stalled != "" {
		inv.Note("compaction is stalled: %s", c.Stalled)
	}
}
