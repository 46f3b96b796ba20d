package invocation

import (
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/protocol"
)

var readPreferences = []string{client.ReadAuto: "auto", client.ReadLeader: "leader", client.ReadFollower: "follower"}

// readFromFlag is the value of --read-from.
type readFromFlag struct{ value client.ReadPreference }

func (f *readFromFlag) String() string { return readPreferences[f.value] }
func (f *readFromFlag) Type() string   { return "node" }

func (f *readFromFlag) Set(text string) error {
	i := slices.Index(readPreferences, text)
	if i < 0 {
		return errors.New("use auto, leader or follower")
	}
	f.value = client.ReadPreference(i)
	return nil
}

// AddReadFrom adds the flag --read-from to a command. Dial applies it.
func (inv *Invocation) AddReadFrom(c *cobra.Command) {
	c.Flags().Var(&inv.readFrom, "read-from",
		"in a cluster: auto (the leader, or any healthy node without one), leader or follower")
	cli.Keywords(c, "read-from", readPreferences...)
}

// ParseTime reads the value of a time flag, and echoes it if the time zone had to be assumed.
func (inv *Invocation) ParseTime(flag, s string) (time.Time, error) {
	t, local, err := parse.Time(s, time.Now())
	if err != nil {
		return t, exit.Usagef("--%s is %q: %w", flag, s, err)
	}
	if local {
		inv.Note("--%s has no time zone; using local time %s", flag, t.Format("2006-01-02T15:04:05.999-07:00"))
	}
	return t, nil
}

// MaxPartitions is the most partitions that a topic can have.
const MaxPartitions = protocol.AnyPartition - 1
