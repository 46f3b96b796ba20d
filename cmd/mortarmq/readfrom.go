package main

import (
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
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

// addReadFrom gives a command that reads messages the flag --read-from, which dial applies.
func (a *app) addReadFrom(c *cobra.Command) {
	c.Flags().Var(&a.readFrom, "read-from", "in a cluster: auto (the leader, or any healthy node without one), leader or follower")
	a.keywords(c, "read-from", readPreferences...)
}
