// A day's work with Go's database/sql and go-sql-driver/mysql, which prepares every statement that has values.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"sync"
	"time"

	_ "github.com/go-sql-driver/mysql"
)

type session interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

var background = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// An error is what a step saw: the next one begins all the same.
func step(name string, work func()) {
	fmt.Println("==", name)
	defer func() {
		if err := recover(); err != nil {
			fmt.Println(err)
		}
	}()
	work()
}

func change(on session, text string, values ...any) {
	result := must(on.ExecContext(background, text, values...))
	fmt.Println(must(result.RowsAffected()), must(result.LastInsertId()))
}

func show(on session, text string, values ...any) {
	rows := must(on.QueryContext(background, text, values...))
	defer rows.Close()
	var row []any
	for _, column := range must(rows.ColumnTypes()) {
		fmt.Println(column.Name(), column.DatabaseTypeName())
		row = append(row, new(sql.NullString))
	}
	for rows.Next() {
		must(0, rows.Scan(row...))
		fmt.Println(row...)
	}
	must(0, rows.Err())
}

func main() {
	db := must(sql.Open("mysql", os.ExpandEnv("$VT_USER:$VT_PASSWORD@tcp($VT_HOST:$VT_PORT)/$VT_DATABASE?parseTime=true&time_zone=%27%2B00%3A00%27")))
	db.SetMaxOpenConns(4)
	step("migrate", func() {
		change(db, "CREATE TABLE account (id BIGINT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(40), balance DECIMAL(10,2), made DATETIME(6), photo BLOB)")
		show(db, "SELECT table_schema, column_name FROM information_schema.columns WHERE table_schema = ? ORDER BY ordinal_position", os.Getenv("VT_DATABASE"))
	})
	step("insert", func() {
		for day, name := range []any{"it's", "a\\b", "Zoë 🦀", nil, "?", "last"} {
			made := time.Date(2026, 1, day+1, 12, 0, 0, 5000, time.UTC)
			change(db, "INSERT INTO account (name, balance, made, photo) VALUES (?, ?, ?, ?)", name, 10.25, made, []byte{0, 255, '\''})
		}
	})
	step("read", func() {
		for id := 1; id <= 7; id++ {
			show(db, "SELECT * FROM account WHERE id = ?", id)
		}
		show(db, "SELECT id, name FROM account WHERE made > ? ORDER BY id DESC LIMIT ? OFFSET ?", "2026-01-02", 3, 1)
	})
	step("transactions", func() {
		for _, end := range []func(*sql.Tx) error{(*sql.Tx).Commit, (*sql.Tx).Rollback} {
			tx := must(db.BeginTx(background, &sql.TxOptions{Isolation: sql.LevelReadCommitted}))
			defer tx.Rollback()
			show(tx, "SELECT balance FROM account WHERE id = ? FOR UPDATE", 4)
			change(tx, "UPDATE account SET balance = balance - ? WHERE id IN (?, ?)", 1, 1, 4)
			must(0, end(tx))
			show(db, "SELECT SUM(balance) FROM account")
		}
	})
	step("duplicate", func() { change(db, "INSERT INTO account (id) VALUES (?)", 4) })
	step("pool", func() {
		var all sync.WaitGroup
		add := must(db.Prepare("UPDATE account SET balance = balance + 1 WHERE id = ?"))
		for count := 0; count < 60; count++ {
			all.Add(1)
			go func(id int) { defer all.Done(); must(add.Exec(id)) }(count%6 + 1)
		}
		all.Wait()
		show(db, "SELECT id, balance FROM account ORDER BY id")
	})
	step("cancel", func() {
		soon, cancel := context.WithTimeout(background, 200*time.Millisecond)
		defer cancel()
		_, err := db.ExecContext(soon, "SELECT SLEEP(5) FROM account")
		fmt.Println(err, db.Ping())
	})
}
