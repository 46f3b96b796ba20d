package logevent

// Events of planned maintenance.
var (
	LeaderTransfers = define("cluster.leader_transfer",
		"The leader steps down in favour of the named peer because an operator asked for it, or because it is stopping.")
	StopTransferFailed = define("cluster.stop_transfer_failed",
		"The leader stops without a successor, so the others elect one.")
	LeasesNotSaved = define("broker.leases_not_saved",
		"The broker could not record its leases at a stop or final backup. A running job may start again on another worker.")
	PeersReloaded      = define("config.peers_reloaded", "A node's addresses changed in the configuration file and are now in use.")
	ConfigReloadFailed = define("config.reload_failed", "The configuration file changed, but is unreadable or invalid. The broker keeps its previous peers. Fix the file before the next restart.")
	ConfigNeedsRestart = define("config.restart_needed", "Settings other than the addresses in peers changed in the configuration file. They apply at the next restart.")
)
