export * from 'mysql2';
