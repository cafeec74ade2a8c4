export * from 'mysql2/promise';
