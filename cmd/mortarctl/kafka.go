package main

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

func (a *app) groupsSetHome() *cobra.Command {
	var dryRun bool
	c := &cobra.Command{
		Use:   "set-home NAME",
		Short: "Make a replica group the home of one Kafka cluster",
		Long: `Make a replica group the home of a Kafka cluster that others can join. It stays the Kafka cluster that
it is, and coordinates all Kafka groups and transactions. Kafka clients then also see the spread topics
whose first share it holds; any others are named on standard error. The home cannot be changed.

It needs every node with its Kafka listener and, if clients log in, home_token_file.

Columns: result (set, unchanged or would_set).`,
		Example: `  mortarctl groups set-home g1 --dry-run
  mortarctl groups set-home g1`,
		Args: cli.Names(1),
		RunE: a.does(func(ctx context.Context, s session, args []string) error {
			name := args[0]
			if dryRun {
				return s.previewHome(ctx, name)
			}
			set, err := s.request(ctx, func(r *control.Registry) (control.Change, error) {
				status, err := s.kafkaStatus(ctx, r, name)
				if err != nil {
					return nil, err
				}
				return r.SetHome(name, &status)
			})
			if err != nil {
				return err
			}
			return s.awaitMember(ctx, name, result(set, "set", "unchanged"))
		}),
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, dryRunUsage)
	return c
}

func (a *app) groupsJoinKafka() *cobra.Command {
	c := &cobra.Command{
		Use:   "join-kafka NAME",
		Short: "Add a replica group to the home's Kafka cluster",
		Long: `Make a replica group a secondary of the Kafka cluster. Its nodes become brokers of that cluster, and
lead the partitions of spread topics that it holds. Kafka clients no longer see its plain topics or its
Kafka groups. It leaves with 'groups remove'.

It needs every node with its Kafka listener, and the home's logins and home_token_file.

Columns: result (joined or existed).`,
		Example: `  mortarctl groups join-kafka g2`,
		Args:    cli.Names(1),
	}
	force := c.Flags().Bool("force", false, "join although the group has plain topics")
	c.RunE = a.does(func(ctx context.Context, s session, args []string) error {
		name := args[0]
		joined, err := s.request(ctx, func(r *control.Registry) (control.Change, error) {
			homeGroup, err := r.KafkaHome()
			if err != nil {
				return nil, err
			}
			status, err := s.kafkaStatus(ctx, r, name)
			if err != nil {
				return nil, err
			}
			home, err := s.kafkaStatus(ctx, r, homeGroup.Name)
			if err != nil {
				return nil, err
			}
			return r.JoinKafka(name, &status, &home, *force)
		})
		if err != nil {
			return err
		}
		return s.awaitMember(ctx, name, result(joined, "joined", "existed"))
	})
	return c
}

// inGroup calls f with a connection to a replica group, and explains its error.
func (s session) inGroup(ctx context.Context, g control.Group, f func(control.Conn) error) error {
	conn, err := s.brokers.dial(ctx, g)
	if err == nil {
		defer conn.Close()
		err = f(conn)
	}
	if err != nil && !exit.HasCode(err) {
		return groupError(g, err)
	}
	return err
}

func (s session) kafkaStatus(ctx context.Context, r *control.Registry, name string) (kafkahome.Status, error) {
	var status kafkahome.Status
	g, err := r.Group(name)
	if err != nil {
		return status, err
	}
	err = s.inGroup(ctx, g, func(conn control.Conn) (err error) {
		status, err = conn.KafkaStatus(ctx, kafkahome.StatusRequest{PlainTopics: true})
		return err
	})
	return status, err
}

// awaitMember waits until Kafka clients can use a member.
func (s session) awaitMember(ctx context.Context, name string, row resultRow) error {
	r, err := s.await(ctx, control.AboutGroup(name), func(r *control.Registry) bool {
		health := r.Groups[name].Kafka
		return r.Kafka.Member(name) == nil || (health.Ready && health.Version == r.Kafka.Version)
	})
	if err != nil {
		return err
	}
	if r.Kafka.Member(name) == nil {
		return exit.Refusedf("replica group %q was removed in the meantime", name)
	}
	for _, problem := range r.KafkaProblems() {
		s.note("warning: %s", problem)
	}
	s.noteHidden(r.HiddenFromKafka())
	return printRow(s.app, row)
}

// noteHidden names the spread topics that Kafka clients do not see.
func (a *app) noteHidden(topics []string) {
	const maxNamed = 10
	if len(topics) == 0 {
		return
	}
	names := strings.Join(topics[:min(len(topics), maxNamed)], ", ")
	if len(topics) > maxNamed {
		names += fmt.Sprintf(" and %d more, which 'mortarctl status --json' lists", len(topics)-maxNamed)
	}
	a.note("Kafka clients do not see these spread topics, because their first share is not in the home: %s", names)
}

// kafkaRole returns a group's role in the Kafka cluster, or "".
func kafkaRole(r *control.Registry, name string) string {
	switch m := r.Kafka.Member(name); {
	case m == nil:
		return ""
	case m.Slot == 0:
		return "home"
	}
	return "secondary"
}

// replaceMember adds to the change that registers g, a restored copy, what makes it the member that its original was.
//
// A secondary will give new messages offsets that Kafka groups have passed. So before the change lets it take any, it
// records where its partitions end, and the home moves the groups back to there. Both steps can be repeated.
func (s session) replaceMember(
	ctx context.Context, r *control.Registry, g control.Group, held []protocol.TopicRoute, change control.Change,
) (control.Change, error) {
	if r.Kafka.Version == 0 {
		return change, s.checkNoSecondary(ctx, g)
	}
	replacement, err := r.ReplaceMember(g)
	if err != nil || replacement == nil {
		return change, err
	}
	maps.Copy(replacement, change)
	if kafkaRole(r, g.Name) == "home" {
		return replacement, s.inGroup(ctx, g, func(conn control.Conn) error {
			return r.CheckRestoredHome(func(topic string) (bool, error) { return conn.HasPlainTopic(ctx, topic, held) })
		})
	}
	home, err := r.KafkaHome()
	if err != nil {
		return nil, err
	}
	rewind := kafkahome.Rewind{Group: g.Name}
	err = s.inGroup(ctx, g, func(conn control.Conn) (err error) {
		rewind.Restore, err = kafkahome.Call[kafkahome.Restore](ctx, conn, protocol.KafkaLinkRestored, kafkahome.None{})
		return err
	})
	if err == nil {
		err = s.inGroup(ctx, home, func(conn control.Conn) error {
			rewound, err := kafkahome.Call[kafkahome.Rewound](ctx, conn, protocol.KafkaLinkRewind, rewind)
			if rewound.Offsets > 0 {
				s.note("moved %d offsets of Kafka groups back to the end of the backup", rewound.Offsets)
			}
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("rewinding the Kafka groups, which would otherwise skip new messages: %w", err)
	}
	return replacement, nil
}

// checkNoSecondary refuses a restored secondary while the registry does not know its home, as after etcd was emptied.
func (s session) checkNoSecondary(ctx context.Context, g control.Group) error {
	return s.inGroup(ctx, g, func(conn control.Conn) error {
		status, err := conn.KafkaStatus(ctx, kafkahome.StatusRequest{})
		if home := status.Cluster.Home(); home != nil && status.Self != "" && status.Self != home.Group {
			return exit.Refusedf("this is a secondary of a Kafka cluster; register its home %q first", home.Group)
		}
		if control.Refused(err) { // it has no Kafka listener
			return nil
		}
		return err
	})
}
