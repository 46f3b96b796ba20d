package main

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/protocol"
)

// probeTimeout is how long a command waits for a replica group that it can do without.
const probeTimeout = 5 * time.Second

// resultRow is the output of a command that changes a group or deletes a topic.
type resultRow struct {
	Result string `json:"result"`
}

func result(changed bool, yes, no string) resultRow {
	if changed {
		return resultRow{yes}
	}
	return resultRow{no}
}

// groupRow is a line of groups list.
type groupRow struct {
	Name       string            `json:"name"`
	State      string            `json:"state"`
	Topics     int               `json:"topics"`
	Partitions int               `json:"partitions"`
	Addrs      list              `json:"addresses"`
	ClusterID  control.ClusterID `json:"cluster_id" column:"-"`
	Problems   list              `json:"problems" column:"-"`
	KafkaRole  string            `json:"kafka_role,omitempty" column:"-"`
}

func (a *app) groupsCommand() *cobra.Command {
	return cli.Group("groups", "Manage replica groups", a.groupsAdd(), a.groupsUpdate(), a.groupsRemove(), a.groupsList(),
		a.groupsSetHome(), a.groupsJoinKafka())
}

func serverFlag(c *cobra.Command) *string {
	server := c.Flags().String("server", "", "client `addresses` of the group's nodes, comma-separated; all clients must be able to reach them")
	_ = c.MarkFlagRequired("server") // fails only for an unknown flag
	return server
}

func (a *app) groupsAdd() *cobra.Command {
	c := &cobra.Command{
		Use:   "add NAME",
		Short: "Register a replica group",
		Long: `Register a running cluster or standalone broker as a replica group. It takes new topics from then on;
'topics extend' gives it partitions of an existing one. Its plain topics are not affected.

Routes that the group has and etcd lacks are copied to etcd.

Columns: result (added or existed).`,
		Example: `  mortarctl groups add g1 --server mq-1,mq-2,mq-3`,
		Args:    cli.Names(1),
	}
	server := serverFlag(c)
	c.RunE = a.does(func(ctx context.Context, s session, args []string) error {
		g, held, err := s.identify(ctx, args[0], *server)
		if err != nil {
			return err
		}
		added, err := s.request(ctx, func(r *control.Registry) (control.Change, error) { return r.AddGroup(g, held) })
		if err != nil {
			return err
		}
		return s.awaitGroup(ctx, g.Name, result(added, "added", "existed"))
	})
	return c
}

func (a *app) groupsUpdate() *cobra.Command {
	c := &cobra.Command{
		Use:   "update NAME",
		Short: "Change a replica group's addresses, or replace it by its restored copy",
		Long: `Change a replica group's addresses in all routes. They must reach the same cluster.

A cluster that was restored from a backup has a new cluster id. With --restored it takes the place of
the original, which must be stopped and must never be started again. For a secondary of the Kafka
cluster, this first moves Kafka groups back to the end of the backup, and so needs the home.

Columns: result (updated or unchanged).`,
		Example: `  mortarctl groups update g1 --server mq-1,mq-2,mq-7
  mortarctl groups update g2 --server mq-8,mq-9,mq-10 --restored`,
		Args: cli.Names(1),
	}
	server := serverFlag(c)
	restored := c.Flags().Bool("restored", false, "accept another cluster id, because the group was restored from a backup")
	c.RunE = a.does(func(ctx context.Context, s session, args []string) error {
		g, held, err := s.identify(ctx, args[0], *server)
		if err != nil {
			return err
		}
		updated, err := s.request(ctx, func(r *control.Registry) (control.Change, error) {
			if old, ok := r.Groups[g.Name]; ok && *restored && old.ClusterID != g.ClusterID && s.answers(ctx, old) {
				return nil, exit.Refusedf("the original of replica group %q still answers at %s; stop all its nodes first", g.Name, strings.Join(old.Addrs, ","))
			}
			change, err := r.UpdateGroup(g, held, *restored)
			if err != nil || !*restored {
				return change, err
			}
			return s.replaceMember(ctx, r, g, held, change)
		})
		if err != nil {
			return err
		}
		return s.awaitGroup(ctx, g.Name, result(updated, "updated", "unchanged"))
	})
	return c
}

// identify asks the cluster at these addresses for its cluster id and its routes.
func (s session) identify(ctx context.Context, name, server string) (g control.Group, held []protocol.TopicRoute, err error) {
	g = control.Group{Name: name, ClusterID: control.ClusterID{1}} // any id will do for checking the rest
	g.Addrs, err = splitAddrs("server", server, client.DefaultPort)
	if err != nil {
		return g, nil, err
	}
	if err := g.Validate(); err != nil {
		return g, nil, exit.With(exit.Usage, err)
	}
	if _, err := s.brokers.options(); err != nil {
		return g, nil, err
	}
	g.ClusterID = control.ClusterID{}
	conn, err := s.brokers.dial(ctx, g)
	if err != nil {
		return g, nil, groupError(g, err)
	}
	defer conn.Close()
	if err = conn.Ping(ctx); err == nil {
		held, err = conn.Routes(ctx)
	}
	if err != nil {
		return g, nil, groupError(g, err)
	}
	g.ClusterID = conn.ClusterID()
	if g.ClusterID == (control.ClusterID{}) {
		return g, nil, exit.Refusedf("the brokers at %s cannot hold spread topics yet; run 'mortarmq cluster finalize'", server)
	}
	stored, err := conn.StoredShares(ctx)
	if err != nil {
		return g, nil, groupError(g, err)
	}
	if err := s.checkOneCluster(ctx, g); err != nil {
		return g, nil, err
	}
	return g, held, control.CheckShares(g, held, stored)
}

// checkOneCluster refuses a list of addresses that mixes clusters. Nodes that are down cannot be checked.
func (s session) checkOneCluster(ctx context.Context, g control.Group) error {
	ctx, cancel := netdial.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, addr := range g.Addrs {
		conn, err := s.brokers.dial(ctx, control.Group{Addrs: []string{addr}})
		if err != nil {
			s.note("warning: could not check %s: %v", addr, err)
			continue
		}
		id := control.ClusterID(conn.ClusterID())
		conn.Close()
		if id != g.ClusterID && id != (control.ClusterID{}) {
			return exit.Refusedf("--server mixes clusters: %s belongs to %v, another address to %v; list the nodes of one cluster", addr, id, g.ClusterID)
		}
	}
	return nil
}

// answers reports whether a node of the group accepts a connection.
func (s session) answers(ctx context.Context, g control.Group) bool {
	ctx, cancel := netdial.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := s.brokers.dial(ctx, g)
	if err == nil {
		conn.Close()
	}
	return err == nil || errors.Is(err, client.ErrAuthFailed)
}

// awaitGroup waits until the controller has reached a group and has announced the routes that name it.
func (s session) awaitGroup(ctx context.Context, name string, row resultRow) error {
	r, err := s.await(ctx, control.AboutGroup(name), func(r *control.Registry) bool {
		return r.Groups[name].Health == control.Up && !slices.ContainsFunc(r.TopicsOn(name), func(topic string) bool {
			t := r.Topics[topic]
			first := r.Groups[t.Growing]
			stuck := t.Growing != "" && (first.Health != control.Up || len(first.Problems) > 0)
			return t.State() == protocol.RouteActive.String() && !t.Announced && !stuck
		})
	})
	if err != nil {
		return err
	}
	for _, problem := range r.Groups[name].Problems {
		s.note("warning: replica group %q refuses %s", name, problem)
	}
	for _, topic := range r.TopicsOn(name) {
		if first := r.Topics[topic].Growing; first != "" {
			s.note("warning: clients keep the previous route of topic %q until replica group %q has accepted the new one; see 'mortarctl status'", topic, first)
		}
	}
	return printRow(s.app, row)
}

func (a *app) groupsRemove() *cobra.Command {
	c := &cobra.Command{
		Use:   "remove NAME",
		Short: "Deregister a replica group that holds no share",
		Long: `Take all routes off a replica group and deregister it. Its plain topics are not affected. A group that
holds a share of a spread topic cannot be removed, because partitions cannot be moved. A member of the
Kafka cluster leaves that too; the home must be the last.

Columns: result (removed or not_found).`,
		Example: `  mortarctl groups remove g3`,
		Args:    cli.Names(1),
	}
	force := c.Flags().Bool("force", false, "do not contact the group, which is gone; it keeps its routes")
	c.RunE = a.does(func(ctx context.Context, s session, args []string) error {
		name := args[0]
		found, err := s.request(ctx, func(r *control.Registry) (control.Change, error) { return r.RemoveGroup(name, *force) })
		if err != nil {
			return err
		}
		left := func(r *control.Registry) bool { return !r.Groups[name].Leaving }
		r, err := s.await(ctx, control.AboutGroup(name), left)
		if err != nil {
			return err
		}
		if _, stays := r.Groups[name]; stays {
			return exit.Refusedf("replica group %q was not removed: it turned out to hold a share, or was added again", name)
		}
		return printRow(a, result(found, "removed", "not_found"))
	})
	return c
}

func (a *app) groupsList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the replica groups",
		Long: `List the replica groups as the controller last saw them, with the shares that they hold.

Columns: name, state (up, down, leaving or unknown), topics, partitions, addresses.`,
		Example: `  mortarctl groups list`,
		Args:    cli.Names(0),
		RunE: a.does(func(ctx context.Context, s session, _ []string) error {
			r, err := control.Read(ctx, s.store)
			if err != nil {
				return err
			}
			var rows []groupRow
			load := r.Load()
			for _, name := range slices.Sorted(maps.Keys(r.Groups)) {
				g := r.Groups[name]
				state := cmp.Or(string(g.Health), "unknown")
				if g.Leaving {
					state = "leaving"
				}
				rows = append(rows, groupRow{
					name, state, len(r.TopicsOn(name)), load[name], g.Addrs, g.ClusterID, g.Problems, kafkaRole(r, name),
				})
			}
			return printRows(a, rows, "no replica groups; add one with 'mortarctl groups add NAME --server ADDRESSES'")
		}),
	}
}
