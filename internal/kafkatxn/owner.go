package kafkatxn

// Users describes the users that exist now. Its methods must not block.
type Users interface {
	// Granted reports whether a user exists and has the grants for a transactional id.
	Granted(user, id string) bool
	// Admin reports whether a user exists and may use every id.
	Admin(user string) bool
}

// MayUse reports whether the owner of an id, if it has one, lets the caller use it.
func (c *Caller) MayUse(d Description) bool {
	return c.Admin || d.Owner == c.User || !c.hasValidOwner(d)
}

// hasValidOwner reports whether the stored owner of an id still has the right to it. An administrator owns an id only
// once it has had a transaction, because fencing an id is the same request as starting a producer.
func (c *Caller) hasValidOwner(d Description) bool {
	switch {
	case d.Owner == "":
		return false
	case c.Users == nil:
		return true
	case c.Users.Admin(d.Owner):
		return d.Used
	}
	return c.Users.Granted(d.Owner, d.ID)
}

// nextOwner returns the owner to store for a request of a caller that MayUse the id.
func (c *Caller) nextOwner(d Description) string {
	if c.Admin && (d.Used || c.hasValidOwner(d)) {
		return d.Owner
	}
	return c.User
}

// Owner returns the stored owner of an id, or "".
func (m *Machine) Owner(id string) string {
	if e := m.ids[id]; e != nil {
		return e.owner
	}
	return ""
}
