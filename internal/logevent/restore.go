package logevent

// ClusterRestored is the event of a restored cluster's first election.
var ClusterRestored = define("cluster.restored", "All three nodes were restored from the same backup and have elected their first leader.")
