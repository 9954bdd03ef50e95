// Package doubt stops all deletions in the bucket while another cluster with this one's ID may need its objects. Such a
// cluster comes from a copy of the data folders. docs/internals/archive.md has the reasons.
//
//   - A leader that finds an object under its ID that its cluster has not written is in doubt. It writes a notice into
//     the bucket, and another one at each interval for as long as the doubt lasts.
//   - Any notice stops the deletions of every cluster with that ID. So it is enough that one of them finds the other.
//   - Only an administrator ends the doubt, by a resumption, and only for one cluster. That cluster then waits for some
//     intervals, so that a cluster that still runs can object with a new notice.
//
// Doubt never stops an upload or the extension of a lock. The tests need an archive, so they are in package archiver.
package doubt
