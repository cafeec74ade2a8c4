<?php
// Runs the requests of program.rs with PHP's drivers. Persistent connections are their pool.
// Argument: mysqli, pdo, or pdo-server-prepare.

declare(strict_types=1);

const ER_QUERY_INTERRUPTED = 1317;

function format_rows(array $rows): string
{
    return implode(';', array_map(fn (array $row) => implode(',', $row), $rows));
}

final class MysqliSlot
{
    private ?mysqli $connection;
    private ?mysqli_stmt $statement;

    private static function connect(string $prefix): mysqli
    {
        [$host, $port] = [$prefix . getenv('DB_HOST'), (int) getenv('DB_PORT')];
        $connection = new mysqli($host, getenv('DB_USER'), getenv('DB_PASSWORD'), getenv('DB_NAME'), $port);
        $connection->set_charset('utf8mb4');
        return $connection;
    }

    private function format(mysqli_result|bool $result): string
    {
        return is_bool($result) ? (string) $this->connection->affected_rows : format_rows($result->fetch_all());
    }

    // Reusing a persistent connection sends COM_CHANGE_USER.
    public function borrow(): void
    {
        $this->connection = self::connect('p:');
    }

    public function release(): void
    {
        $this->statement = null;
        $this->connection->close();
    }

    public function query(string $sql): string
    {
        return $this->format($this->connection->query($sql));
    }

    public function execute(string $sql, string ...$values): string
    {
        return $this->executeStatement($this->connection->prepare($sql), $values);
    }

    public function prepare(string $sql): void
    {
        $this->statement = $this->connection->prepare($sql);
    }

    public function run(string ...$values): string
    {
        return $this->executeStatement($this->statement, $values);
    }

    private function executeStatement(mysqli_stmt $statement, array $values): string
    {
        $statement->execute($values);
        return $this->format($statement->get_result());
    }

    public function batch(string $sql, string ...$values): void
    {
        $statement = $this->connection->prepare($sql);
        foreach ($values as $value) {
            $statement->execute([$value]);
        }
    }

    public function begin(string $isolation, string $access): void
    {
        $this->connection->query("SET TRANSACTION ISOLATION LEVEL $isolation");
        $this->connection->begin_transaction($access === 'READ ONLY' ? MYSQLI_TRANS_START_READ_ONLY : 0);
    }

    public function commit(): void
    {
        $this->connection->commit();
    }

    public function rollback(): void
    {
        $this->connection->rollback();
    }

    // Sends COM_SET_OPTION first, and so does the next plain query.
    public function multi(string $sql): string
    {
        $results = [];
        $this->connection->multi_query($sql);
        do {
            if ($result = $this->connection->store_result()) {
                $results[] = format_rows($result->fetch_all());
            }
        } while ($this->connection->more_results() && $this->connection->next_result());
        return implode('|', $results);
    }

    public function start(string $sql): void
    {
        $this->connection->query($sql, MYSQLI_ASYNC);
    }

    public function cancel(): string
    {
        self::connect('')->query("KILL QUERY {$this->connection->thread_id}");
        try {
            return $this->format($this->connection->reap_async_query());
        } catch (mysqli_sql_exception $error) {
            return $error->getCode() === ER_QUERY_INTERRUPTED ? 'cancelled' : throw $error;
        }
    }
}

final class PdoSlot
{
    private ?PDO $connection;
    private ?PDOStatement $statement;

    public function __construct(private string $number, private bool $serverPrepare)
    {
    }

    private static function format(PDOStatement $statement): string
    {
        $hasRows = $statement->columnCount() > 0;
        return $hasRows ? format_rows($statement->fetchAll(PDO::FETCH_NUM)) : (string) $statement->rowCount();
    }

    public function borrow(): void
    {
        $dsn = sprintf('mysql:host=%s;port=%s;dbname=%s', getenv('DB_HOST'), getenv('DB_PORT'), getenv('DB_NAME'));
        $options = [PDO::ATTR_PERSISTENT => "slot $this->number"];
        if ($this->serverPrepare) {
            $options[PDO::ATTR_EMULATE_PREPARES] = false;
        }
        $this->connection = new PDO($dsn, getenv('DB_USER'), getenv('DB_PASSWORD'), $options);
        // As frameworks do.
        $this->connection->prepare("SET NAMES 'utf8mb4'")->execute();
    }

    public function release(): void
    {
        $this->statement = $this->connection = null;
    }

    public function query(string $sql): string
    {
        return self::format($this->connection->query($sql));
    }

    public function execute(string $sql, string ...$values): string
    {
        $statement = $this->connection->prepare($sql);
        $statement->execute($values);
        return self::format($statement);
    }

    public function prepare(string $sql): void
    {
        $this->statement = $this->connection->prepare($sql);
    }

    public function run(string ...$values): string
    {
        $this->statement->execute($values);
        return self::format($this->statement);
    }

    public function batch(string $sql, string ...$values): void
    {
        $statement = $this->connection->prepare($sql);
        foreach ($values as $value) {
            $statement->execute([$value]);
        }
    }

    public function begin(string $isolation, string $access): void
    {
        $this->connection->exec("SET TRANSACTION ISOLATION LEVEL $isolation, $access");
        $this->connection->beginTransaction();
    }

    public function commit(): void
    {
        $this->connection->commit();
    }

    public function rollback(): void
    {
        $this->connection->rollBack();
    }

    public function multi(string $sql): string
    {
        // A server cannot prepare several statements at once.
        $this->connection->setAttribute(PDO::ATTR_EMULATE_PREPARES, true);
        try {
            $results = [];
            $statement = $this->connection->query($sql);
            do {
                if ($statement->columnCount() > 0) {
                    $results[] = self::format($statement);
                }
            } while ($statement->nextRowset());
            return implode('|', $results);
        } finally {
            $this->connection->setAttribute(PDO::ATTR_EMULATE_PREPARES, !$this->serverPrepare);
        }
    }
}

function respond(object $slot, string $request, array $values): string
{
    try {
        return 'ok ' . $slot->$request(...$values);
    } catch (mysqli_sql_exception | PDOException $error) {
        $code = $error->errorInfo[1] ?? $error->getCode();
        return "error $code " . strtr($error->getMessage(), "\n", ' ');
    }
}

$slots = [];
while (($line = fgets(STDIN)) !== false) {
    $fields = explode("\t", rtrim($line, "\n"));
    [$request, $number] = $fields;
    $slots[$number] ??= match ($argv[1]) {
        'mysqli' => new MysqliSlot(),
        'pdo' => new PdoSlot($number, false),
        'pdo-server-prepare' => new PdoSlot($number, true),
    };
    echo respond($slots[$number], $request, array_slice($fields, 2)), "\n";
}
