package kafkaimport

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// topicError is an error that concerns only one topic.
type topicError struct {
	topic string
	error
}

func (e *topicError) Unwrap() error { return e.error }

// inTopic attributes err to a topic, unless it is nil or already has one.
func inTopic(name string, err error) error {
	if _, has := errors.AsType[*topicError](err); has || err == nil {
		return err
	}
	return &topicError{name, err}
}

// refusals has, by topic, the first reason why a command leaves that topic out while it works on the others.
type refusals map[string]error

// absorb records err and returns nil if it is a permanent error of one topic. It returns any other error.
func (r refusals) absorb(err error) error {
	cause, ok := errors.AsType[*topicError](err)
	if !ok || !isRefusal(err) {
		return err
	}
	if r[cause.topic] == nil {
		r[cause.topic] = withAdvice(err)
	}
	return nil
}

// list returns the reasons in the order of their topics. Each names a way to go on.
func (r refusals) list() (all []error) {
	for _, name := range slices.Sorted(maps.Keys(r)) {
		err := r[name]
		if !strings.Contains(err.Error(), "--exclude") {
			err = fmt.Errorf("%w; or leave the topic out with --exclude %s", err, name)
		}
		all = append(all, err)
	}
	return all
}

func (r refusals) err() error { return errors.Join(r.list()...) }

// without returns the topics that were not refused.
func (r refusals) without(topics []*topic) []*topic {
	return slices.DeleteFunc(slices.Clone(topics), func(t *topic) bool { return r[t.name] != nil })
}

// groupRefusal adds a way to go on to the reason why a group cannot be moved.
func groupRefusal(name string, err error) error {
	return fmt.Errorf("%w; to leave the group behind, pass --exclude-group %q", withAdvice(err), name)
}
