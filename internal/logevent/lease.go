package logevent

// Events of the leader lease.
var (
	LeaseInherited = define("cluster.lease_inherited",
		"The node ran with a longer lease_ms before, and does not vote until that has passed or a leader has a shorter one. "+
			"If no leader is elected, stop all three nodes, delete the `lease-*` directories in data_dir, and start them.")
	LeaseExpired = define("cluster.lease_expired",
		"The leader's lease expired, so it refuses writes until the lease is renewed or another node leads. "+
			"If paused is not 0, this node did not run for that long; otherwise no follower responded in time. "+
			"No acknowledged message is lost. If it recurs, remove the cause or raise lease_ms.")
	LeaseNotRenewed = define("cluster.lease_not_renewed",
		"The leader stepped down because its peers have responded too late to renew its lease for 10 s. "+
			"Check the round trip from this node to the others.")
)
