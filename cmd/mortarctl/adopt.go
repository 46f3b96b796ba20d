package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
)

// adoptTopic makes a plain topic of the home a spread topic that can be extended to a group by so many partitions. It
// does nothing, and returns false, if the topic is spread already.
func (s session) adoptTopic(ctx context.Context, name, group string, partitions int) (adopted bool, err error) {
	r, err := control.Read(ctx, s.store)
	if err != nil || r.Topics[name].Route != nil {
		return false, err
	}
	home, err := r.KafkaHome()
	if err != nil {
		return false, err
	}
	var route *control.Route
	err = s.inGroup(ctx, home, func(conn control.Conn) error {
		plain, err := readPlainTopic(ctx, conn, home.Name, name)
		if err != nil {
			return err
		}
		if err := r.CheckAdoption(plain, group, partitions); err != nil {
			return withExitCode(err)
		}
		if err := s.checkNameIsFree(ctx, r.Groups[group], name); err != nil {
			return err
		}
		route, err = conn.Adopt(ctx, home, name, plain.Partitions)
		if err != nil && !control.Refused(err) {
			return afterAdoption(name, "may have been", groupError(home, err))
		}
		return err
	})
	if err != nil {
		return false, err
	}
	_, err = s.request(ctx, func(r *control.Registry) (control.Change, error) { return r.RecordAdoption(route) })
	if err != nil {
		return true, afterAdoption(name, "was", err)
	}
	return true, nil
}

func readPlainTopic(ctx context.Context, conn control.Conn, home, name string) (control.PlainTopic, error) {
	t, err := conn.Lookup(ctx, name)
	if errors.Is(err, client.ErrUnknownTopic) {
		err = exit.Refusedf("the home %q has no topic %q, and only its topics can be adopted", home, name)
	}
	if err != nil {
		return control.PlainTopic{}, err
	}
	settings, err := conn.TopicSettings(ctx, name)
	return control.PlainTopic{Name: name, Partitions: int(t.Partitions), Settings: settings}, err
}

// checkNameIsFree refuses a group that has a plain topic of this name.
func (s session) checkNameIsFree(ctx context.Context, g control.Group, name string) error {
	return s.inGroup(ctx, g, func(conn control.Conn) error {
		switch _, err := conn.Lookup(ctx, name); {
		case err == nil:
			return exit.Refusedf("replica group %q has a plain topic %q too; delete that first", g.Name, name)
		case errors.Is(err, client.ErrUnknownTopic), errors.Is(err, client.ErrSpreadTopic):
			return nil
		default:
			return err
		}
	})
}

// afterAdoption adds to an error that the topic "was" or "may have been" adopted. It keeps the exit code.
func afterAdoption(name, was string, err error) error {
	return fmt.Errorf("topic %q %s adopted, which cannot be undone; restart its native producers and readers. "+
		"The extension is not finished: %w", name, was, withExitCode(err))
}
