package kafkaimport

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// maxParallel is how many brokers are copied from, or partitions compared or reverted, at a time.
const maxParallel = 4

const (
	// checkSides precedes all advice to delete something. With the sides swapped, that would destroy the original.
	checkSides = "check that --from is Kafka and --to is MortarMQ"
	startOver  = "To start over, " + checkSides + ", then delete the topic in MortarMQ. " +
		"If producers have written to it there, save their messages first"
)

// move is what all commands share: the two sides, and the topics to work on.
type move struct {
	kafka, mortar *cluster
	selection
	retry retrier
	// dryRun is set if nothing may be changed.
	dryRun bool
	// overwrite lets positions replace those that were committed on their destination.
	overwrite bool
	// note writes a line for the operator. It is safe for concurrent use.
	note  func(format string, args ...any)
	noted sync.Map
}

// noteOnce is note, except that it does not repeat a line.
func (m *move) noteOnce(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	if _, repeated := m.noted.LoadOrStore(line, true); !repeated {
		m.note("%s", line)
	}
}

// mode returns how topics are created and grown.
func (m *move) mode() changeMode {
	if m.dryRun {
		return validateOnly
	}
	return applyChange
}

// selection holds the patterns of --topic and --exclude.
type selection struct{ include, exclude []string }

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // validate has checked the pattern
		return matches
	})
}

func (s selection) validate() error {
	for _, pattern := range slices.Concat(s.include, s.exclude) {
		if pattern == "" || strings.ContainsAny(pattern, `?[]\/`) {
			return exit.Usagef("%q is not a topic name or pattern: the only wildcard is *", pattern)
		}
	}
	return nil
}

func (s selection) selects(name string) bool {
	return !matchesAny(s.exclude, name) && (len(s.include) == 0 || matchesAny(s.include, name))
}

// of returns the selected topics of a cluster, ordered by name.
func (s selection) of(side string, l *layout) (topics []*topic, err error) {
	for _, name := range l.names() {
		t := l.topics[name]
		if t.internal || !s.selects(name) {
			continue
		}
		topics = append(topics, t)
	}
	for _, pattern := range s.include {
		if !slices.ContainsFunc(topics, func(t *topic) bool { return matchesAny([]string{pattern}, t.name) }) {
			return nil, exit.Usagef("--topic %s matches no topic that this login can see in %s", pattern, side)
		}
	}
	return topics, nil
}

// survey is the state of the selected topics on both sides.
type survey struct {
	kafka, mortar *layout
	// topics are Kafka's, without the refused and the unavailable ones.
	topics []*topic
	states map[string]importwire.State
	// unstarted has the copies that do not begin where their sources do yet.
	unstarted map[string]bool
	refused   refusals
	// unavailable is set if some topic cannot be read at present.
	unavailable error
}

// wholeSurvey is survey for a command that waits for unavailable topics.
func (m *move) wholeSurvey(ctx context.Context) (*survey, error) {
	s, err := m.survey(ctx)
	if err != nil {
		return nil, err
	}
	return s, s.unavailable
}

// survey refuses a topic that exists in MortarMQ and is not a copy of the one in Kafka.
func (m *move) survey(ctx context.Context) (s *survey, err error) {
	s = &survey{states: map[string]importwire.State{}, unstarted: map[string]bool{}, refused: refusals{}}
	// Ours first, so that partitions which another importer adds meanwhile do not seem to be missing in Kafka.
	s.mortar, err = m.mortar.layout(ctx)
	if err != nil {
		return nil, err
	}
	s.kafka, err = m.kafka.layout(ctx)
	if err != nil {
		return nil, err
	}
	selected, err := m.of(m.kafka.name, s.kafka)
	if err != nil {
		return nil, err
	}
	if s.kafka.clusterID != "" && s.kafka.clusterID == s.mortar.clusterID {
		return nil, exit.Usagef("--from and --to are the same cluster")
	}
	statuses, err := m.mortar.statuses(ctx, s.mortar.controller, namesOf(selected))
	if err != nil {
		return nil, err
	}
	for _, t := range selected {
		status := statuses[t.name]
		if err := m.checkTopic(ctx, s, t, status); err != nil {
			s.unavailable = cmp.Or(s.unavailable, s.refused.absorb(inTopic(t.name, err)))
			continue
		}
		s.topics = append(s.topics, t)
		s.states[t.name], s.unstarted[t.name] = status.State, status.unstarted
	}
	return s, nil
}

func (m *move) checkTopic(ctx context.Context, s *survey, t *topic, status topicStatus) error {
	if err := t.checkAvailable(); err != nil {
		return m.kafka.failed("read topic "+t.name, err)
	}
	switch {
	case status.err != nil:
		return status.err
	case status.State == importwire.NotImported && s.mortar.topics[t.name] != nil:
		return m.nameTaken(ctx, s.mortar.topics[t.name])
	case status.State != importwire.NotImported && status.Source != s.kafka.sourceOf(t.name):
		return exit.Refusedf("topic %s was imported from another cluster, or has been created again in "+
			"Kafka; leave it out with --exclude. %s", t.name, startOver)
	}
	return nil
}

// nameTaken returns the error for a topic that was listed in MortarMQ and has no import status. It is not permanent
// if the topic was deleted between the two requests.
func (m *move) nameTaken(ctx context.Context, listed *topic) error {
	now, err := m.mortar.layout(ctx, listed.name)
	if err != nil {
		return err
	}
	if t := now.topics[listed.name]; t == nil || t.id != listed.id {
		return fmt.Errorf("topic %s has just been deleted in MortarMQ", listed.name)
	}
	return exit.Refusedf("topic %s exists at --to and was not imported; %s. If so, leave the topic out with "+
		"--exclude, or delete it in MortarMQ if its messages there are not needed", listed.name, checkSides)
}

// checkNotEmpty keeps a login that sees no topics from passing for a complete move.
func (s *survey) checkNotEmpty() error {
	if len(s.topics) == 0 && len(s.refused) == 0 && s.unavailable == nil {
		return exit.Refusedf("this login sees no topics at --from, or --exclude leaves none; %s", checkSides)
	}
	return nil
}

// addedPartitions returns the partitions that an unfinished copy has and its source does not.
func (s *survey) addedPartitions(t *topic) []partition {
	copied := s.mortar.topics[t.name]
	if s.states[t.name] != importwire.Copying || copied == nil || len(copied.leaders) <= len(t.leaders) {
		return nil
	}
	return partitionsOf(copied)[len(t.leaders):]
}

func (l *layout) sourceOf(name string) importwire.Source {
	return importwire.Source{ClusterID: l.clusterID, TopicID: l.topics[name].id}
}

// in returns the topics that are in a state.
func (s *survey) in(state importwire.State) []*topic {
	return slices.DeleteFunc(slices.Clone(s.topics), func(t *topic) bool { return s.states[t.name] != state })
}

// unfinished returns the topics whose switch is still to come.
func (s *survey) unfinished() []*topic {
	return slices.Concat(s.in(importwire.NotImported), s.in(importwire.Copying))
}

func namesOf(topics []*topic) (names []string) {
	for _, t := range topics {
		names = append(names, t.name)
	}
	return names
}
