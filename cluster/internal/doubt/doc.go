// Package doubt stops all deletions in the bucket while another cluster with this one's ID may need its objects. Such a
// cluster comes from a copy of the data folders. docs/decisions/0857 has the reasons.
//
//   - A leader that finds an object which its history does not explain writes a notice into the bucket. It writes
//     another one at each interval, for as long as it is in doubt.
//   - Any notice stops the deletions of every cluster with that ID. So it is enough that one of them finds the other.
//   - Only an administrator ends the doubt, and only for one cluster. That one then waits for some intervals, so that a
//     cluster that still runs can object.
//
// Doubt never stops an upload or the extension of a lock. The tests need an archive, so they are in package archiver.
package doubt
