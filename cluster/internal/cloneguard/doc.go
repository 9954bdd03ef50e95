// Package cloneguard stops all deletions in the bucket while another cluster with this one's ID may need its objects.
// Such a cluster comes from a copy of the data folders. docs/internals/recovery.md has the reasons.
//
//   - A leader that finds an object under its ID that its cluster has not written has a conflict. It writes a conflict
//     marker into the bucket, and another one at each interval for as long as the conflict lasts.
//   - Any marker stops the deletions of every cluster with that ID. So it is enough that one of them finds the other.
//   - Only an administrator ends the conflict, by a resume, and only for one cluster. That cluster then waits for some
//     intervals, so that a cluster that still runs can write a new marker.
//
// A conflict never stops an upload or the extension of a lock. The tests need an archive, so they are in
// cluster/integration.
package cloneguard
