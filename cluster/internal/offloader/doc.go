// Package offloader moves old records of tiered topics to the bucket, applies retention to them there, and deletes
// objects that nothing needs any more. It works on the leader. Package tier has the formats, and
// docs/internals/recovery.md the reasons.
//
//   - Disks drop records only through a command. The leader proposes it after it has uploaded the object, has read it
//     back, and a majority of the voters has found it.
//   - Nothing is uploaded or deleted in a bucket without the tier's marker.
//   - Nothing is deleted after another cluster has taken over, while package cloneguard forbids it, or in a partition
//     with an open loss.
//   - A sweep deletes an object only if neither a committed GC snapshot nor the current state leads to it, and the
//     archive has no base from before that snapshot. Otherwise only an administrator deletes, through RemoveCluster.
package offloader
