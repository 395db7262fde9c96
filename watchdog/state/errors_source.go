package state

// sourceErrors are fatal errors of the source's binlog dump thread. All have the number 13114 on MySQL and
// 1236 on MariaDB, so they are matched by their text, which the servers do not translate.
var sourceErrors = []errorRow{
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Purged, reproduced: true,
		text:        "purged required binary logs",
		description: "the source has purged logs that the replica needs",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "while looking for the oldest",
		description: "the source's binary log index, or the first event of a log, is corrupt",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Purged,
		text:        "Could not find first log file name",
		description: "the source has purged logs that the replica needs",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: AheadOfSource, reproduced: true,
		text:        "more GTIDs than the",
		description: "the replica has transactions that the source lacks",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: AheadOfSource, reproduced: true,
		text:        "could not find next log",
		description: "the source's logs were reset",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: AheadOfSource,
		text:        "to start replication from position",
		description: "the source's binary log ends before the replica's position",
	},

	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "Could not open log file",
		description: "a binary log on the source is missing",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "truncated in the middle of event",
		description: "a binary log on the source is truncated",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "bad magic number",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "log event entry exceeded",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt,
		text:        "Event too big",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "data in log event",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "crc check",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "I/O error reading",
		description: "a binary log on the source cannot be read",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt,
		text:        "format_description_event",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: SourceBinlogCorrupt,
		text:        "Found invalid",
		description: "a binary log on the source is corrupt",
	},

	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration,
		text:        "file password",
		description: "the source lacks the key to its encrypted binary logs",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration,
		text:        "encrypted log files",
		description: "the source lacks the key to its encrypted binary logs",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration,
		text:        "Failed to decrypt",
		description: "the source lacks the key to its encrypted binary logs",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration, reproduced: true,
		text:        "same server_uuid/server_id",
		description: "another replica has this one's server_uuid or server_id",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration, reproduced: true,
		text:        "anonymous transaction",
		description: "the source writes transactions without GTIDs",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration,
		text:        "GTID_MODE =",
		description: "gtid_mode is off on the source",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration,
		text:        "can not handle replication events",
		description: "the source writes checksums, for which the replica did not ask",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration,
		text:        "Binary log is not open",
		description: "the source has no binary log",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Configuration,
		text:        "server_id is 0",
		description: "the source has no server_id",
	},
	{
		errno: 13114, thread: receiver, engine: mysql, reason: Interrupted,
		text:        "memory allocation failed",
		description: "the source is out of memory",
	},

	{
		errno: 1236, thread: receiver, engine: mariadb, reason: Purged, reproduced: true,
		text:        "Could not find GTID state requested by slave",
		description: "the source has purged logs that the replica needs",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: Purged,
		text:        "Could not find first log file name",
		description: "the source has purged logs that the replica needs",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: AheadOfSource, reproduced: true,
		text:        "which is not in the master's binlog",
		description: "the replica has transactions that the source lacks",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: AheadOfSource, reproduced: true,
		text:        "The binlog on the master is missing the GTID",
		description: "the source's binary logs have a gap at the replica's position",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: AheadOfSource, reproduced: true,
		text:        "could not find next log",
		description: "the source's logs were reset",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: AheadOfSource,
		text:        "requested master to start",
		description: "the source's binary log ends before the replica's position",
	},

	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt,
		text:        "Could not open log file",
		description: "a binary log on the source is missing",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt,
		text:        "Failed to determine binlog file name",
		description: "the source's binary log index is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "Could not read GTID list event",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt,
		text:        "Could not read format description",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt,
		text:        "Failed to find format descriptor",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt,
		text:        "Corrupt Format_description",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "truncated in the middle of event",
		description: "a binary log on the source is truncated",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "bad magic number",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "log event entry exceeded",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "data in log event",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "crc check",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt, reproduced: true,
		text:        "error reading",
		description: "a binary log on the source cannot be read",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt,
		text:        "corrupt binlog",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt,
		text:        "corrupt event",
		description: "a binary log on the source is corrupt",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: SourceBinlogCorrupt,
		text:        "too small event",
		description: "a binary log on the source is corrupt",
	},

	{
		errno: 1236, thread: receiver, engine: mariadb, reason: Configuration,
		text:        "decrypt",
		description: "the source lacks the key to its encrypted binary logs",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: Configuration,
		text:        "can not handle replication events",
		description: "the source writes checksums, for which the replica did not ask",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: Configuration, reproduced: true,
		text:        "Binary log is not open",
		description: "the source has no binary log",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: Registration,
		text:        "Failed to load replication slave GTID state",
		description: "the source cannot read its own mysql.gtid_slave_pos",
	},
	{
		errno: 1236, thread: receiver, engine: mariadb, reason: Interrupted,
		text:        "memory",
		description: "the source is out of memory",
	},
}
