package state

// sourceErrors are what the source's dump thread says last. Its number is 13114 on
// MySQL and 1236 on MariaDB whatever it is, so that its words decide: they are the
// same in every language.
var sourceErrors = []errorRow{
	{receiver, mysql, 13114, "purged required binary logs", Purged, observed, "the source has purged logs that the replica needs"},
	{receiver, mysql, 13114, "while looking for the oldest", SourceBinlogCorrupt, observed, "the source's binary log index, or the first event of a log, is corrupt"},
	{receiver, mysql, 13114, "Could not find first log file name", Purged, listed, "the source has purged logs that the replica needs"},
	{receiver, mysql, 13114, "more GTIDs than the", AheadOfSource, observed, "the replica has transactions that the source lacks"},
	{receiver, mysql, 13114, "could not find next log", AheadOfSource, observed, "the source's logs were reset"},
	{receiver, mysql, 13114, "to start replication from position", AheadOfSource, listed, "the source's binary log ends before the replica's position"},

	{receiver, mysql, 13114, "Could not open log file", SourceBinlogCorrupt, observed, "a binary log on the source is missing"},
	{receiver, mysql, 13114, "truncated in the middle of event", SourceBinlogCorrupt, observed, "a binary log on the source is truncated"},
	{receiver, mysql, 13114, "bad magic number", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mysql, 13114, "log event entry exceeded", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mysql, 13114, "Event too big", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},
	{receiver, mysql, 13114, "data in log event", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mysql, 13114, "crc check", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mysql, 13114, "I/O error reading", SourceBinlogCorrupt, observed, "a binary log on the source cannot be read"},
	{receiver, mysql, 13114, "format_description_event", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},
	{receiver, mysql, 13114, "Found invalid", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},

	{receiver, mysql, 13114, "file password", Configuration, listed, "the source lacks the key to its encrypted binary logs"},
	{receiver, mysql, 13114, "encrypted log files", Configuration, listed, "the source lacks the key to its encrypted binary logs"},
	{receiver, mysql, 13114, "Failed to decrypt", Configuration, listed, "the source lacks the key to its encrypted binary logs"},
	{receiver, mysql, 13114, "same server_uuid/server_id", Configuration, observed, "another replica has this one's server_uuid or server_id"},
	{receiver, mysql, 13114, "anonymous transaction", Configuration, observed, "the source writes transactions without GTIDs"},
	{receiver, mysql, 13114, "GTID_MODE =", Configuration, listed, "gtid_mode is off on the source"},
	{receiver, mysql, 13114, "can not handle replication events", Configuration, listed, "the source writes checksums, for which the replica did not ask"},
	{receiver, mysql, 13114, "Binary log is not open", Configuration, listed, "the source has no binary log"},
	{receiver, mysql, 13114, "server_id is 0", Configuration, listed, "the source has no server_id"},
	{receiver, mysql, 13114, "memory allocation failed", Interrupted, listed, "the source is out of memory"},

	{receiver, mariadb, 1236, "Could not find GTID state requested by slave", Purged, observed, "the source has purged logs that the replica needs"},
	{receiver, mariadb, 1236, "Could not find first log file name", Purged, listed, "the source has purged logs that the replica needs"},
	{receiver, mariadb, 1236, "which is not in the master's binlog", AheadOfSource, observed, "the replica has transactions that the source lacks"},
	{receiver, mariadb, 1236, "The binlog on the master is missing the GTID", AheadOfSource, observed, "the source's binary logs have a gap at the replica's position"},
	{receiver, mariadb, 1236, "could not find next log", AheadOfSource, observed, "the source's logs were reset"},
	{receiver, mariadb, 1236, "requested master to start", AheadOfSource, listed, "the source's binary log ends before the replica's position"},

	{receiver, mariadb, 1236, "Could not open log file", SourceBinlogCorrupt, listed, "a binary log on the source is missing"},
	{receiver, mariadb, 1236, "Failed to determine binlog file name", SourceBinlogCorrupt, listed, "the source's binary log index is corrupt"},
	{receiver, mariadb, 1236, "Could not read GTID list event", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "Could not read format description", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "Failed to find format descriptor", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "Corrupt Format_description", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "truncated in the middle of event", SourceBinlogCorrupt, observed, "a binary log on the source is truncated"},
	{receiver, mariadb, 1236, "bad magic number", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "log event entry exceeded", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "data in log event", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "crc check", SourceBinlogCorrupt, observed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "error reading", SourceBinlogCorrupt, observed, "a binary log on the source cannot be read"},
	{receiver, mariadb, 1236, "corrupt binlog", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "corrupt event", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},
	{receiver, mariadb, 1236, "too small event", SourceBinlogCorrupt, listed, "a binary log on the source is corrupt"},

	{receiver, mariadb, 1236, "decrypt", Configuration, listed, "the source lacks the key to its encrypted binary logs"},
	{receiver, mariadb, 1236, "can not handle replication events", Configuration, listed, "the source writes checksums, for which the replica did not ask"},
	{receiver, mariadb, 1236, "Binary log is not open", Configuration, observed, "the source has no binary log"},
	{receiver, mariadb, 1236, "Failed to load replication slave GTID state", Registration, listed, "the source cannot read its own mysql.gtid_slave_pos"},
	{receiver, mariadb, 1236, "memory", Interrupted, listed, "the source is out of memory"},
}
