package access

// Users returns the users of the current auth file. The caller must not modify them.
func (c *Controller) Users() []*User {
	if rules := c.current.Load().source; rules != nil {
		return rules.Users
	}
	return nil
}

// Iterations returns how often the password was hashed.
func (v Verifier) Iterations() int { return v.stored.Iters }
