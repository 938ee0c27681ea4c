# shellcheck shell=bash disable=SC2154 # common.sh sets `tools` and `work`
# Shared by the writers that need MySQL.
sql() { "$tools/mysql/bin/mysql" --no-defaults -BN -uroot "--socket=$work/socket" -e "$1"; }
# Starts a server with these options, the database `shop` and the user `etl`, and sets $port.
start_mysql() {
  port=$(free_port)
  local server=("$tools/mysql/bin/mysqld" --no-defaults --user=root "--datadir=$work/data" --innodb-use-native-aio=0 --innodb-flush-method=nosync)
  "${server[@]}" --initialize-insecure >mysql.log 2>&1
  "${server[@]}" --bind-address=127.0.0.1 "--port=$port" "--socket=$work/socket" --mysqlx=OFF "$@" >>mysql.log 2>&1 &
  processes+=($!)
  disown
  until_done sql 'DO 1'
  sql "CREATE DATABASE shop; CREATE USER etl IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO etl"
}
