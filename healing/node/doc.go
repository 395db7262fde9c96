// Package node groups the packages for the local mysqld and its files. It has no code of its own.
//
//	mysqld   the local instance: its last known state, crashes and disks
//	service  starts and stops it through its service manager
//	threads  owns its replication threads
//	datadir  the datadir, the staging area and the quarantine
//	layout   finds the server's files outside the datadir
//	sandbox  runs a temporary mysqld that cannot touch live files
//	swap     exchanges the live files and a clone, safely across crashes
//
// They may import each other, watchdog and config, but not the procedures in healing that use them.
package node
