// Runs the requests of program.rs with go-sql-driver/mysql and the pool of database/sql.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

var background = context.Background()

var isolationLevels = map[string]sql.IsolationLevel{
	"READ COMMITTED":  sql.LevelReadCommitted,
	"REPEATABLE READ": sql.LevelRepeatableRead,
}

// A connection or a transaction.
type session interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

type slot struct {
	conn      *sql.Conn
	tx        *sql.Tx
	statement *sql.Stmt
	cancel    context.CancelFunc
	outcome   chan error
}

func open(options string) *sql.DB {
	dsn := os.ExpandEnv("${DB_USER}:${DB_PASSWORD}@tcp(${DB_HOST}:${DB_PORT})/${DB_NAME}")
	db, err := sql.Open("mysql", dsn+options)
	if err != nil {
		log.Fatal(err)
	}
	return db
}

func formatRows(rows *sql.Rows, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer rows.Close()
	var results []string
	for more := true; more; more = rows.NextResultSet() {
		columns, err := rows.Columns()
		if err != nil {
			return "", err
		}
		values, targets := make([]string, len(columns)), make([]any, len(columns))
		for i := range values {
			targets[i] = &values[i]
		}
		var lines []string
		for rows.Next() {
			if err := rows.Scan(targets...); err != nil {
				return "", err
			}
			lines = append(lines, strings.Join(values, ","))
		}
		results = append(results, strings.Join(lines, ";"))
	}
	return strings.Join(results, "|"), rows.Err()
}

func arguments(values []string) []any {
	all := make([]any, len(values))
	for i, value := range values {
		all[i] = value
	}
	return all
}

// With values, the driver prepares the statement at the server.
func (s *slot) query(ctx context.Context, text string, values ...string) (string, error) {
	var at session = s.conn
	if s.tx != nil {
		at = s.tx
	}
	if strings.HasPrefix(text, "SELECT") || strings.HasPrefix(text, "SHOW") {
		return formatRows(at.QueryContext(ctx, text, arguments(values)...))
	}
	result, err := at.ExecContext(ctx, text, arguments(values)...)
	if err != nil {
		return "", err
	}
	count, err := result.RowsAffected()
	return strconv.FormatInt(count, 10), err
}

func (s *slot) batch(text string, values []string) error {
	statement, err := s.conn.PrepareContext(background, text)
	if err != nil {
		return err
	}
	defer statement.Close()
	for _, value := range values {
		if _, err := statement.Exec(value); err != nil {
			return err
		}
	}
	return nil
}

func (s *slot) respond(pool *sql.DB, request string, values []string) (text string, err error) {
	switch request {
	case "borrow":
		s.conn, err = pool.Conn(background)
	case "release":
		// A cancelled statement may have closed it already.
		if err = s.conn.Close(); errors.Is(err, sql.ErrConnDone) {
			err = nil
		}
	case "query", "execute":
		return s.query(background, values[0], values[1:]...)
	case "prepare":
		s.statement, err = s.conn.PrepareContext(background, values[0])
	case "run":
		return formatRows(s.statement.Query(arguments(values)...))
	case "batch":
		err = s.batch(values[0], values[1:])
	case "begin":
		options := sql.TxOptions{Isolation: isolationLevels[values[0]], ReadOnly: values[1] == "READ ONLY"}
		s.tx, err = s.conn.BeginTx(background, &options)
	case "commit":
		s.tx, err = nil, s.tx.Commit()
	case "rollback":
		s.tx, err = nil, s.tx.Rollback()
	case "multi":
		db := open("?multiStatements=true")
		defer db.Close()
		return formatRows(db.Query(values[0]))
	case "start":
		ctx, cancel := context.WithCancel(background)
		s.cancel, s.outcome = cancel, make(chan error)
		go func() {
			_, err := s.query(ctx, values[0])
			s.outcome <- err
		}()
	case "cancel":
		s.cancel()
		if err = <-s.outcome; errors.Is(err, context.Canceled) {
			return "cancelled", nil
		}
	case "timeout":
		ctx, cancel := context.WithTimeout(background, time.Second)
		defer cancel()
		if text, err = s.query(ctx, values[0]); errors.Is(err, context.DeadlineExceeded) {
			return "timed out", nil
		}
	default:
		log.Fatal("unknown request: ", request)
	}
	return text, err
}

func main() {
	size, err := strconv.Atoi(os.Getenv("POOL_SIZE"))
	if err != nil {
		log.Fatal(err)
	}
	pool := open("")
	pool.SetMaxOpenConns(size)
	pool.SetMaxIdleConns(size)
	slots := map[string]*slot{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		fields := strings.Split(input.Text(), "\t")
		if slots[fields[1]] == nil {
			slots[fields[1]] = &slot{}
		}
		text, err := slots[fields[1]].respond(pool, fields[0], fields[2:])
		var fromServer *mysql.MySQLError
		switch {
		case err == nil:
			fmt.Println("ok", text)
		case errors.As(err, &fromServer):
			fmt.Println("error", fromServer.Number, strings.ReplaceAll(fromServer.Message, "\n", " "))
		default:
			fmt.Println("error", 0, err)
		}
	}
}
