// Package upgrade is the release guard, run by `make upgrade`. It builds every release from git history and compares
// the working tree with it, so there are no golden files that a breaking change could regenerate.
//
// The data and the backups of every release must open whole. For the supported releases, 0.9.0 and later, more holds:
//
//   - A program that follows the release's user docs keeps working. The Go names that they show, flags, settings,
//     routes, metrics, piped output and exit codes may gain entries. Losing or changing one needs a row in
//     intendedBreaks, and an upgrade step in the changelog.
//   - Each version's clients work with the other version's broker, and both versions run in one cluster.
//   - An upgrade can be rolled back until `mortarmq cluster finalize`.
//
// Built releases are kept in .bin. Without a release's commit (a shallow clone or a source archive) its tests are
// skipped, and the output lists what was not checked.
package upgrade
