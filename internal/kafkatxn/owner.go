package kafkatxn

// Users describes the users that exist now. Its methods must not block.
type Users interface {
	// Granted reports whether a user exists and has the grants for a transactional id.
	Granted(user, id string) bool
	// Admin reports whether a user exists and may use every id.
	Admin(user string) bool
}

// MayUse reports whether the caller may use the transactional id that d describes. It may if it is an administrator or
// the id's owner, or if the id has no valid owner.
func (c *Caller) MayUse(d Description) bool {
	return c.Admin || d.Owner == c.User || !c.hasValidOwner(d)
}

// hasValidOwner reports whether the stored owner of an id still has the right to it. An administrator counts as the
// owner only once the id has had a transaction. The reason is that an administrator fences an id with the same request
// that starts a producer, and fencing alone must not claim the id.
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

// nextOwner returns who owns the transactional id after the caller's request. MayUse must be true for the caller.
func (c *Caller) nextOwner(d Description) string {
	if c.Admin && (d.Used || c.hasValidOwner(d)) {
		return d.Owner
	}
	return c.User
}

// Owner returns the stored owner of an id, or "".
func (m *Machine) Owner(id string) string {
	if e := m.entriesByID[id]; e != nil {
		return e.ownerUser
	}
	return ""
}
