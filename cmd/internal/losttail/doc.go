// Package losttail has what the commands share that begin a new cluster from an old one: cluster recover, snapshot
// restore and archive restore. It changes no data.
package losttail
