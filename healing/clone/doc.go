// Package clone groups the packages that copy a donor's data into a staging directory on another node.
// It has no code of its own.
//
//	method      the receiving side: CLONE, mariabackup or xtrabackup
//	donor       the sending side
//	tool        runs the backup tools
//	inventory   lists a MariaDB donor's tables, and checks a clone against that list
//	transfer    carries the stream and detects truncation
//	bufferpool  adds the donor's buffer pool dump to a clone
//
// They may import each other, healing/node, watchdog and config.
package clone
