package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
)

// adoptTopic makes a plain topic of the home a spread topic that can be extended as e says. It does nothing, and
// returns false, if the topic is spread already.
func (s session) adoptTopic(ctx context.Context, e extension) (adopted bool, err error) {
	name := e.topic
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
		plain, err := s.checkAdoption(ctx, r, conn, home, e)
		if err != nil {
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

// checkAdoption runs every check of an adoption, and names the clients that it affects. conn reaches the home.
func (s session) checkAdoption(
	ctx context.Context, r *control.Registry, conn control.Conn, home control.Group, e extension,
) (control.PlainTopic, error) {
	plain, err := readPlainTopic(ctx, conn, home.Name, e.topic)
	if err != nil {
		return plain, err
	}
	if err := r.CheckAdoption(plain, e.group, e.partitions); err != nil {
		return plain, withExitCode(err)
	}
	if err := s.checkNameIsFree(ctx, r.Groups[e.group], e.topic); err != nil {
		return plain, err
	}
	users, err := conn.CheckAdoption(ctx, home, plain)
	if err != nil {
		return plain, err
	}
	return plain, s.reviewUsers(users, e)
}

// reviewUsers names the clients of a topic, and refuses an adoption that would harm some permanently, unless it is
// forced.
func (a *app) reviewUsers(users *kafkahome.TopicUsers, e extension) error {
	if users.Groups.Total > 0 {
		a.note("these Kafka groups start at offset 0 in the new partitions: %s", users.Groups)
	}
	if users.Connections.Total > 0 {
		a.note("warning: of these native connections, JavaScript clients cannot use a spread topic: %s", users.Connections)
	}
	if users.TransactionalIDs.Total == 0 {
		return nil
	}
	harm := fmt.Sprintf("transactions cannot write to a spread topic, and these transactional ids have written to "+
		"this one: %s", users.TransactionalIDs)
	if !e.force {
		return exit.Refusedf("topic %q was not adopted: %s; keep the topic plain, or add --force", e.topic, harm)
	}
	a.note("warning: %s", harm)
	return nil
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
	return fmt.Errorf("topic %q %s adopted, which cannot be undone. The extension is not finished: %w",
		name, was, withExitCode(err))
}
