package mysqlsim

// The tables in this file give each variable's default. ON and OFF make a boolean, and digits a number. A name that
// begins with ! cannot be set at run time, and one that begins with @ has a value for each session too.

const commonVariables = `
!basedir=/usr/ !datadir= !socket= !pid_file= !tmpdir=/tmp !plugin_dir=/usr/lib/mysql/plugin/ !log_error= !init_file=
!hostname=localhost !port=3306 !report_host= !report_port=0 !skip_networking=OFF !skip_name_resolve=OFF
!version= !version_compile_machine=x86_64 !version_compile_os=Linux !system_time_zone=UTC !lower_case_table_names=0
!log_bin_basename= !log_bin_index= !relay_log= !relay_log_basename= !relay_log_index= !relay_log_recovery=OFF
!innodb_page_size=16384 !innodb_data_file_path=ibdata1:12M:autoextend !innodb_data_home_dir= !innodb_undo_directory=./
!innodb_log_group_home_dir=./ !innodb_temp_data_file_path=ibtmp1:12M:autoextend !innodb_force_recovery=0 !innodb_read_only=OFF
!innodb_ft_min_token_size=3 !innodb_ft_max_token_size=84 !ft_stopword_file=(built-in) !secure_file_priv=
!ssl_ca= !ssl_capath= !ssl_cert= !ssl_key= !ssl_crl= !ssl_crlpath= !innodb_buffer_pool_load_at_startup=ON !open_files_limit=32768
server_id=1 read_only=OFF max_connections=151 max_connect_errors=100 max_binlog_size=1073741824 relay_log_purge=ON
innodb_flush_log_at_trx_commit=1 innodb_buffer_pool_size=134217728 innodb_buffer_pool_filename=ib_buffer_pool
innodb_buffer_pool_dump_at_shutdown=ON innodb_buffer_pool_dump_now=OFF innodb_default_row_format=dynamic innodb_fast_shutdown=1
innodb_file_per_table=ON binlog_checksum=CRC32 default_password_lifetime=0 general_log=OFF sync_relay_log=10000
require_secure_transport=OFF init_connect=
@sql_log_bin=ON @sql_log_off=OFF @sql_mode=STRICT_TRANS_TABLES @sql_quote_show_create=ON @sql_auto_is_null=OFF @sql_safe_updates=OFF
@sql_select_limit=18446744073709551615 @max_join_size=18446744073709551615 @time_zone=SYSTEM @lc_messages=en_US
@autocommit=ON @completion_type=NO_CHAIN @foreign_key_checks=ON @unique_checks=ON @low_priority_updates=OFF
@innodb_lock_wait_timeout=50 @wait_timeout=28800 @net_read_timeout=30 @net_write_timeout=60 @max_allowed_packet=67108864
@binlog_row_image=FULL @default_storage_engine=InnoDB @group_concat_max_len=1048576 @slow_query_log=OFF
@collation_database=utf8mb4_general_ci
@character_set_server=utf8mb4 @character_set_client=utf8mb4 @character_set_results=utf8mb4 @collation_connection=utf8mb4_general_ci
`

const mysqlVariables = `
!version_comment=simulated !server_uuid= !bind_address=* !log_bin=ON !log_replica_updates=ON !skip_replica_start=OFF
!persisted_globals_load=ON !performance_schema=ON !replica_skip_errors=OFF !ngram_token_size=2 !innodb_directories=
!gtid_mode=ON !enforce_gtid_consistency=ON !gtid_executed= !gtid_owned= gtid_purged=
super_read_only=OFF offline_mode=OFF sync_binlog=1 binlog_expire_logs_seconds=2592000 binlog_expire_logs_auto_purge=ON
replica_net_timeout=60 replica_exec_mode=STRICT replica_parallel_workers=4 replica_preserve_commit_order=ON
event_scheduler=ON mandatory_roles= partial_revokes=OFF binlog_encryption=OFF binlog_row_metadata=MINIMAL
innodb_redo_log_encrypt=OFF innodb_undo_log_encrypt=OFF innodb_redo_log_capacity=104857600
@binlog_format=ROW @gtid_next=AUTOMATIC @lock_wait_timeout=31536000 @max_execution_time=0 @cte_max_recursion_depth=1000
@information_schema_stats_expiry=86400 @collation_server=utf8mb4_0900_ai_ci @transaction_isolation=REPEATABLE-READ
@print_identified_with_as_hex=OFF
@binlog_transaction_compression=OFF @sql_generate_invisible_primary_key=OFF @show_gipk_in_create_table_and_information_schema=ON
`

const mariadbVariables = `
!version_comment=simulated !bind_address= !log_bin=OFF !log_slave_updates=OFF !skip_slave_start=OFF !performance_schema=OFF
!slave_skip_errors=OFF !aria_block_size=8192 !ignore_db_dirs= !encrypt_binlog=OFF !innodb_encrypt_log=OFF
!gtid_binlog_pos= !gtid_current_pos= gtid_binlog_state= gtid_slave_pos= gtid_strict_mode=OFF
sync_binlog=0 binlog_expire_logs_seconds=0 slave_net_timeout=60 slave_exec_mode=STRICT slave_parallel_threads=0
slave_parallel_mode=optimistic sql_slave_skip_counter=0 slave_run_triggers_for_rbr=NO event_scheduler=OFF wsrep_on=OFF
strict_password_validation=ON innodb_log_file_size=100663296 aria_encrypt_tables=OFF binlog_row_metadata=NO_LOG
replicate_do_db= replicate_ignore_db= replicate_do_table= replicate_ignore_table= replicate_wild_do_table=
replicate_wild_ignore_table= replicate_rewrite_db=
rpl_semi_sync_master_enabled=OFF rpl_semi_sync_master_timeout=10000 rpl_semi_sync_master_wait_no_slave=ON
rpl_semi_sync_master_wait_point=AFTER_COMMIT rpl_semi_sync_slave_enabled=OFF
@binlog_format=MIXED @gtid_domain_id=0 @gtid_seq_no=0 @lock_wait_timeout=86400 @max_statement_time=0 @max_recursive_iterations=1000
@max_session_mem_used=9223372036854775807 @idle_transaction_timeout=0 @idle_readonly_transaction_timeout=0
@idle_write_transaction_timeout=0 @query_cache_type=OFF @old_passwords=OFF @system_versioning_asof=DEFAULT
@check_constraint_checks=ON @old_mode=UTF8_IS_UTF8MB3 @collation_server=utf8mb4_general_ci @tx_isolation=REPEATABLE-READ
`

// pluginVariables are the variables of MySQL's plugins, by library.
var pluginVariables = map[string]string{
	"mysql_clone.so":      "clone_valid_donor_list= clone_max_data_bandwidth=0 clone_autotune_concurrency=ON clone_max_concurrency=16",
	"semisync_replica.so": "rpl_semi_sync_replica_enabled=OFF",
	"semisync_source.so": `rpl_semi_sync_source_enabled=OFF rpl_semi_sync_source_timeout=10000 rpl_semi_sync_source_wait_point=AFTER_SYNC
		rpl_semi_sync_source_wait_for_replica_count=1 rpl_semi_sync_source_wait_no_replica=ON`,
}
