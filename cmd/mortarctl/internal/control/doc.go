// Package control places spread topics on replica groups. It is the core of mortarctl.
//
// The [Registry] lives in a [Store], which is etcd outside tests. Operators write only requests to it: register this group, create that
// topic. The elected [Controller] turns them into routes and copies the routes to the brokers. It has two halves:
//
//   - One syncer per replica group makes that group's routes match the registry, and reports what it found as a view. A group that is down
//     delays only its own syncer.
//   - plan looks at the registry and the views, and returns the next changes to the registry. It does no I/O.
//
// A route is committed to the registry before any broker sees it, and SET_ROUTE is idempotent. The controller therefore keeps nothing that
// it cannot rebuild, and may be killed at any point. A deposed controller cannot write to the registry, and brokers refuse its older epochs.
//
// Topic settings and consumer groups are not in the registry. [Definitions] carries them between the shares.
//
// Data is deleted only on request. A route that a broker has and the registry lacks is adopted, so losing etcd loses no topic.
package control
