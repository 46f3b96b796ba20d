package main

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// userRow is one line of auth check.
type userRow struct {
	Name        string      `json:"name"`
	Tokens      int         `json:"tokens"`
	Publish     patternList `json:"publish"`
	Consume     patternList `json:"consume"`
	Groups      patternList `json:"groups"`
	Admin       patternList `json:"admin"`
	PublishRate int64       `json:"publish_bytes_per_second"`
	ConsumeRate int64       `json:"consume_bytes_per_second"`
	Monitor     bool        `json:"monitor" column:"terminal"`
	Logins      patternList `json:"logins" column:"terminal"`
}

// patternList is an array in JSON, and one column otherwise.
type patternList []string

func (l patternList) String() string { return cmp.Or(strings.Join(l, " "), "-") }

// matching returns the patterns that match name, or all of them if name is empty.
func matching(patterns access.Patterns, name string) patternList {
	return slices.DeleteFunc(append(patternList{}, patterns...),
		func(p string) bool { return name != "" && !(access.Patterns{p}).Match(name) })
}

func loginsOf(u *access.User) patternList {
	kinds := patternList{}
	for kind, entries := range map[string]int{
		"token": len(u.TokenDigests), "oidc": len(u.OIDC), "certificate": len(u.Certificates), "scram": len(u.SCRAM),
	} {
		if entries > 0 {
			kinds = append(kinds, kind)
		}
	}
	slices.Sort(kinds)
	return kinds
}

func authCommand(inv *invocation.Invocation) *cobra.Command {
	var topic string
	check := &cobra.Command{
		Use:   "check FILE",
		Short: "Validate an auth file and list its users",
		Long: `Validate a file for the broker's auth_file setting, and list its users. No broker is needed. If the
file is invalid, each problem is reported with its line and the exit code is 2.

Columns: name, tokens, publish, consume, groups, admin, publish_bytes_per_second,
consume_bytes_per_second. An empty list is "-", and a rate of 0 means no quota. A terminal and JSON
also show monitor, and logins: the ways in which the user can log in.`,
		Example: `  mortarmq auth check users.json
  mortarmq auth check users.json --topic orders.eu`,
		Args:              cli.Names(1),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault),
	}
	check.Flags().StringVarP(&topic, "topic", "t", "",
		"show only the users and patterns that give access to this topic")
	check.RunE = cli.Action(func(_ context.Context, args []string) error {
		if err := protocol.ValidateLookup([]byte(topic)); err != nil && check.Flags().Changed("topic") {
			return exit.Usagef("--topic: %w", err)
		}
		rules, err := access.Load(args[0])
		if err != nil {
			return exit.Usagef("%w", err)
		}
		if len(rules.Users) == 0 {
			inv.Note("warning: the file has no users, so only the tokens in auth_token_digests can connect")
		}
		var rows []userRow
		for _, u := range rules.Users {
			if topic == "" || u.Allows(access.Need{Action: access.Describe, Topic: topic}) {
				rows = append(rows, userRow{u.Name, len(u.TokenDigests), matching(u.Publish, topic),
					matching(u.Consume, topic), matching(u.Groups, ""), matching(u.Admin, topic),
					u.PublishRate, u.ConsumeRate, u.Monitor, loginsOf(u)})
			}
		}
		return invocation.PrintRows(inv, rows)
	})
	return cli.Group("auth", "Work with the broker's auth file", check)
}
