package control

import (
	"context"
	"encoding/json"
	"errors"
)

// ErrConflict reports that the store has changed since it was read. The change may be the write itself, if its first response was lost,
// so the caller must reread the store before it retries.
var ErrConflict = errors.New("the registry has changed")

// Store is a key-value store with one revision for all its keys. Comparing that revision makes every write serializable, including those
// that depend on other records, such as removing a group while a topic is placed on it.
type Store interface {
	// Read returns all records.
	Read(ctx context.Context) (revision int64, records map[string][]byte, err error)
	// Write applies all of writes if the store is still at revision, and otherwise returns ErrConflict. A nil value deletes the key.
	Write(ctx context.Context, revision int64, writes map[string][]byte) (next int64, err error)
	// Wait returns once the store is at another revision.
	Wait(ctx context.Context, revision int64) error
}

// Change holds records to write together, by key. A nil record is deleted.
type Change map[string]any

// Read returns the current registry.
func Read(ctx context.Context, s Store) (*Registry, error) {
	revision, records, err := s.Read(ctx)
	if err != nil {
		return nil, err
	}
	return new(Registry).with(revision, records)
}

// Update applies the change that edit derives from the current registry, and starts over if another writer came first.
func Update(ctx context.Context, s Store, edit func(*Registry) (Change, error)) error {
	for {
		r, err := Read(ctx, s)
		if err != nil {
			return err
		}
		change, err := edit(r)
		if err != nil || len(change) == 0 {
			return err
		}
		if _, err := commit(ctx, s, r, change); !errors.Is(err, ErrConflict) {
			return err
		}
	}
}

// Await waits for a registry that done accepts. With an error it returns the last registry that it read, if any.
func Await(ctx context.Context, s Store, done func(*Registry) bool) (last *Registry, err error) {
	for {
		r, err := Read(ctx, s)
		if err != nil {
			return last, err
		}
		if last = r; done(r) {
			return r, nil
		}
		if err := s.Wait(ctx, r.Revision); err != nil {
			return r, err
		}
	}
}

// commit writes a change to r and returns the result. It never writes a record that could not be read back.
func commit(ctx context.Context, s Store, r *Registry, change Change) (*Registry, error) {
	writes := make(map[string][]byte, len(change))
	for key, record := range change {
		writes[key] = nil
		if record != nil {
			value, err := json.Marshal(record)
			if err != nil {
				return nil, err
			}
			writes[key] = value
		}
	}
	next, err := r.with(0, writes)
	if err != nil {
		return nil, err
	}
	next.Revision, err = s.Write(ctx, r.Revision, writes)
	if err != nil {
		return nil, err
	}
	return next, nil
}

func (g Group) put() Change { return Change{groupsDir + g.Name: g} }

func (t Topic) put() Change { return Change{topicsDir + t.Name: t} }

func (t Tombstone) put() Change { return Change{tombstonesDir + FormatID(t.Route.ID): t} }
