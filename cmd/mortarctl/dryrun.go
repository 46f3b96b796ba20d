package main

import (
	"cmp"
	"context"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
)

// A dry run reads the registry and the brokers, computes the command's change, and discards it.

const dryRunUsage = "run the checks and name the affected clients, without changing anything"

// previewExtension is the dry run of topics extend.
func (s session) previewExtension(ctx context.Context, e extension) error {
	r, err := control.Read(ctx, s.store)
	if err != nil {
		return err
	}
	t := r.Topics[e.topic]
	shares, total := sharesOf(&t)
	if e.adopt && t.Route == nil {
		first, err := s.previewAdoption(ctx, r, e)
		if err != nil {
			return err
		}
		shares, total = shareList{first}, first.Partitions
	} else {
		settings := func(t *control.Topic) ([]byte, error) { return s.currentSettings(ctx, r, t) }
		change, err := r.ExtendTopic(e.topic, e.group, e.partitions, settings)
		if err != nil {
			return err
		}
		if len(change) == 0 {
			return printRow(s.app, placedRow{"existed", total, shares})
		}
	}
	added := cmp.Or(e.partitions, shares[0].Partitions)
	if kafkaRole(r, shares[0].Group) == "home" {
		s.note("warning: Kafka producers would hash keys over %d partitions instead of %d, so a key's new messages "+
			"can overtake its unread ones", total+added, total)
	}
	if err := s.notePreview(ctx, r); err != nil {
		return err
	}
	return printRow(s.app, placedRow{"would_extend", total + added, append(shares, shareItem{e.group, total, added})})
}

// previewAdoption returns the share that a plain topic would become.
func (s session) previewAdoption(ctx context.Context, r *control.Registry, e extension) (shareItem, error) {
	home, err := r.KafkaHome()
	if err != nil {
		return shareItem{}, err
	}
	var plain control.PlainTopic
	err = s.inGroup(ctx, home, func(conn control.Conn) (err error) {
		plain, err = s.checkAdoption(ctx, r, conn, home, e)
		return err
	})
	return shareItem{Group: home.Name, Partitions: plain.Partitions}, err
}

// previewHome is the dry run of groups set-home.
func (s session) previewHome(ctx context.Context, name string) error {
	r, err := control.Read(ctx, s.store)
	if err != nil {
		return err
	}
	g, err := r.Group(name)
	if err != nil {
		return err
	}
	var status kafkahome.Status
	err = s.inGroup(ctx, g, func(conn control.Conn) (err error) {
		status, err = conn.KafkaStatus(ctx, kafkahome.StatusRequest{Join: true})
		return err
	})
	if err != nil {
		return err
	}
	change, err := r.SetHome(name, &status)
	switch {
	case err != nil:
		return err
	case len(change) == 0:
		return printRow(s.app, resultRow{"unchanged"})
	case status.Join == nil:
		return exit.Refusedf("replica group %q did not check its nodes: upgrade it to 0.9.0 or later", name)
	case status.Join.Problem != "": // the command itself would time out
		return exit.Unreachablef("replica group %q is not ready: %s", name, status.Join.Problem)
	}
	after := r.WithKafka(change)
	s.noteHidden(after.HiddenFromKafka())
	if err := s.notePreview(ctx, after); err != nil {
		return err
	}
	return printRow(s.app, resultRow{"would_set"})
}

// notePreview ends a dry run with the problems that mortarctl status would report of r. The command may have to wait
// for them.
func (s session) notePreview(ctx context.Context, r *control.Registry) error {
	controllers, err := s.store.Controllers(ctx)
	if err != nil {
		return err
	}
	for _, problem := range problemsOf(r, controllers) {
		s.note("warning: %s", problem)
	}
	s.note("dry run: nothing was changed")
	return nil
}
