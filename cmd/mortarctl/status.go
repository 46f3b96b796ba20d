package main

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
)

// statusRow is the output of status.
type statusRow struct {
	Controller string `json:"controller"`
	Standby    list   `json:"standby"`
	Groups     int    `json:"groups"`
	GroupsUp   int    `json:"groups_up"`
	Topics     int    `json:"topics"`
	InProgress int    `json:"in_progress"`
	Problems   list   `json:"problems" column:"-"`
	// KafkaMembers has the replica groups of the Kafka cluster, the home first.
	KafkaMembers list `json:"kafka_members,omitempty" column:"-"`
	// HiddenFromKafka has the spread topics that Kafka clients do not see. That may be intended, so it is no problem.
	HiddenFromKafka list `json:"hidden_from_kafka,omitempty" column:"-"`
}

func (a *app) statusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the controllers, and any problems",
		Long: `Show which controller is elected, and count the replica groups and spread topics. Problems go to
standard error, or into the JSON, and make the exit code 5. In a Kafka cluster of several replica
groups, they include unequal feature levels, logins or listeners. Spread topics that Kafka clients do
not see are named too, but are not problems.

Columns: controller, standby, groups, groups_up, topics, in_progress (topics with an unfinished request).`,
		Example: `  mortarctl status`,
		Args:    cli.Names(0),
		RunE:    a.does(showStatus),
	}
}

func showStatus(ctx context.Context, s session, _ []string) error {
	r, err := control.Read(ctx, s.store)
	if err != nil {
		return err
	}
	controllers, err := s.store.Controllers(ctx)
	if err != nil {
		return err
	}
	row := statusRow{Groups: len(r.Groups), Topics: len(r.Topics), Problems: problemsOf(r, controllers)}
	if len(controllers) > 0 {
		row.Controller, row.Standby = controllers[0], controllers[1:]
	}
	for _, g := range r.Groups {
		if g.Health == control.Up {
			row.GroupsUp++
		}
	}
	for _, t := range r.Topics {
		if t.InProgress() {
			row.InProgress++
		}
	}
	for _, m := range r.Kafka.Members {
		row.KafkaMembers = append(row.KafkaMembers, m.Group)
	}
	row.HiddenFromKafka = r.HiddenFromKafka()
	if members := row.KafkaMembers; len(members) > 0 && !s.json {
		s.note("Kafka cluster: home %s, secondaries %s", members[0], members[1:])
		s.noteHidden(row.HiddenFromKafka)
	}
	if err := printRow(s.app, row); err != nil || len(row.Problems) == 0 {
		return err
	}
	if !s.json {
		for _, problem := range row.Problems {
			s.note("%s", problem)
		}
	}
	return exit.With(exitDegraded, fmt.Errorf("problems found: %d", len(row.Problems)))
}

// problemsOf lists what needs an operator's attention.
func problemsOf(r *control.Registry, controllers []string) (problems []string) {
	if len(controllers) == 0 {
		problems = append(problems, "no controller is running; start 'mortarctl run'")
	}
	for _, name := range slices.Sorted(maps.Keys(r.Groups)) {
		g := r.Groups[name]
		for _, problem := range g.Problems {
			if g.Health == control.Down {
				problems = append(problems, fmt.Sprintf("replica group %q is down: %s", name, problem))
			} else {
				problems = append(problems, fmt.Sprintf("replica group %q refuses %s", name, problem))
			}
		}
		for _, lag := range g.Lagging {
			problems = append(problems, fmt.Sprintf("replica group %q lags on %s", name, lag))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.Load())) {
		if _, ok := r.Groups[name]; !ok {
			problems = append(problems, fmt.Sprintf("replica group %q holds shares but is not registered; add it with 'mortarctl groups add'", name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.Topics)) {
		if t := r.Topics[name]; t.Growing != "" && !t.Delete && r.Groups[t.Growing].Health == control.Down {
			problems = append(problems, fmt.Sprintf("topic %q waits for replica group %q, which is down, to take its share; until then its route changes nowhere: "+
				"start that group, or replace it with 'mortarctl groups update --restored'", name, t.Growing))
		}
	}
	return append(problems, r.KafkaProblems()...)
}
