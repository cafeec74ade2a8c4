-- Statements in the forms that frameworks and tools write. None may cause a table to be copied again.

-- Django
RESET
CREATE TABLE `auth_user` (`id` integer AUTO_INCREMENT NOT NULL PRIMARY KEY, `password` varchar(128) NOT NULL, `last_login` datetime(6) NOT NULL, `is_superuser` bool NOT NULL, `username` varchar(30) NOT NULL UNIQUE, `bio` longtext NULL)
CREATE TABLE `shop_order` (`id` bigint AUTO_INCREMENT NOT NULL PRIMARY KEY, `count` integer UNSIGNED NOT NULL CHECK (`count` >= 0), `price` numeric(10, 2) NOT NULL, `weight` double precision NULL, `user_id` integer NOT NULL)
INSERT INTO auth_user VALUES (1, 'p ', '2020-01-02 03:04:05.678', 1, 'änne', 'x')
INSERT INTO shop_order VALUES (1, 2, 3.5, 0.1, 1)
ALTER TABLE `shop_order` ADD CONSTRAINT `shop_order_user_id_00aba627_fk_auth_user_id` FOREIGN KEY (`user_id`) REFERENCES `auth_user` (`id`)
ALTER TABLE `shop_order` ADD CONSTRAINT `shop_order_user_id_count_uniq` UNIQUE (`user_id`, `count`)
ALTER TABLE `auth_user` MODIFY `username` varchar(150) NOT NULL
ALTER TABLE `auth_user` MODIFY `last_login` datetime(6) NULL
ALTER TABLE `auth_user` MODIFY `bio` longtext NOT NULL
ALTER TABLE `auth_user` ADD COLUMN `active` bool DEFAULT b'1' NOT NULL, ADD COLUMN `score` double precision DEFAULT 1.5e0 NOT NULL
ALTER TABLE `auth_user` ALTER COLUMN `active` DROP DEFAULT
ALTER TABLE `auth_user` ADD COLUMN `joined` datetime(6) DEFAULT '2024-05-06 07:08:09.123456' NOT NULL
ALTER TABLE `auth_user` ADD COLUMN `notes` longtext DEFAULT ('it\'s né') NOT NULL
ALTER TABLE `auth_user` ADD COLUMN `data` json DEFAULT ('{\"bb\": [1, true, null], \"a\": \"x\", \"c\": {}}') NOT NULL
ALTER TABLE `auth_user` ADD COLUMN `photo` longblob DEFAULT (_binary'') NOT NULL
ALTER TABLE `auth_user` ADD COLUMN `seen` datetime(6) DEFAULT (CURRENT_TIMESTAMP(6)) NOT NULL
ALTER TABLE `auth_user` ADD COLUMN `code` char(32) NULL UNIQUE
ALTER TABLE `auth_user` DROP INDEX `code`
ALTER TABLE `shop_order` ADD COLUMN `seller_id` integer NULL , ADD CONSTRAINT `shop_order_seller_fk` FOREIGN KEY (`seller_id`) REFERENCES `auth_user`(`id`)
CREATE INDEX `shop_order_price_idx` ON `shop_order` (`price` DESC)
READ AGAIN
CREATE INDEX `shop_order_seller_id_idx` ON `shop_order` (`seller_id`)
ALTER TABLE `shop_order` RENAME INDEX `shop_order_price_idx` TO `by_price`
DROP INDEX `by_price` ON `shop_order`
ALTER TABLE `shop_order` ADD CONSTRAINT `price_positive` CHECK (`price` > 0)
[mysql] ALTER TABLE `shop_order` DROP CHECK `price_positive`
[mariadb] ALTER TABLE `shop_order` DROP CONSTRAINT IF EXISTS `price_positive`
ALTER TABLE `shop_order` DROP FOREIGN KEY `shop_order_seller_fk`
ALTER TABLE `shop_order` DROP COLUMN `seller_id`
ALTER TABLE `shop_order` DROP FOREIGN KEY `shop_order_user_id_00aba627_fk_auth_user_id`
ALTER TABLE `auth_user` MODIFY `id` bigint AUTO_INCREMENT NOT NULL
ALTER TABLE `shop_order` CHANGE `user_id` `buyer_id` bigint NOT NULL
RENAME TABLE `shop_order` TO `shop_purchase`
DROP TABLE `shop_purchase` CASCADE

-- Rails
RESET
SET @@SESSION.sql_mode = CONCAT(CONCAT(@@sql_mode, ',STRICT_ALL_TABLES'), ',NO_AUTO_VALUE_ON_ZERO')
CREATE TABLE `users` (`id` bigint NOT NULL AUTO_INCREMENT PRIMARY KEY, `email` varchar(255) DEFAULT '' NOT NULL COMMENT 'a, (b', `admin` tinyint(1) DEFAULT FALSE, `rate` float(24), `created_at` datetime NOT NULL, UNIQUE INDEX `index_users_on_email` (`email`)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb3
CREATE TABLE `posts` (`id` bigint NOT NULL AUTO_INCREMENT PRIMARY KEY, `user_id` bigint NOT NULL, `body` text, INDEX `index_posts_on_user_id` (`user_id`), CONSTRAINT `fk_rails_5b5ddfd518` FOREIGN KEY (`user_id`) REFERENCES `users` (`id`) ON DELETE CASCADE)
INSERT INTO users VALUES (0, 'é@x', 1, 0.1, '2020-01-01')
INSERT INTO posts VALUES (1, 0, 'b')
ALTER TABLE `posts` ADD `created_at` datetime(6) DEFAULT CURRENT_TIMESTAMP(6) NOT NULL, ADD `updated_at` datetime(6) DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6) NOT NULL
ALTER TABLE `posts` ADD `price` decimal(8,2) DEFAULT '0.0' NOT NULL AFTER `user_id`, ADD `views` int NOT NULL, ADD `meta` json
ALTER TABLE `posts` CHANGE `body` `body` mediumtext DEFAULT NULL
ALTER TABLE `users` CHANGE `created_at` `created_at` datetime(6) NOT NULL
ALTER TABLE `users` CHANGE `admin` `admin` tinyint(1) DEFAULT TRUE NOT NULL
ALTER TABLE `users` RENAME COLUMN `id` TO `user_id`
ALTER TABLE `users` CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci
CREATE FULLTEXT INDEX `index_posts_on_body` ON `posts` (`body`)
CREATE INDEX `index_posts_on_views` USING btree ON `posts` (`views`, `body`(10)) COMMENT 'c' ALGORITHM = INPLACE
ALTER TABLE `posts` COMMENT 'all posts'
RENAME TABLE `users` TO `people`
DROP TABLE IF EXISTS `posts`, `missing`

-- Laravel
RESET
create table `teams` (`id` int unsigned not null auto_increment primary key, `name` varchar(191) not null, `plan` enum('free', 'paid') not null default 'free', `rate` double(8, 2) not null default '0', `created_at` timestamp null, `updated_at` timestamp null) default character set utf8mb4 collate 'utf8mb4_unicode_ci' engine = InnoDB
insert into teams values (1, 'a', 'paid', 1.1, '2020-01-01', null)
alter table `teams` add unique `teams_name_unique`(`name`)
alter table `teams` add `failed_at` timestamp not null default CURRENT_TIMESTAMP after `name`, add `tags` json not null default (JSON_ARRAY()), add `on` tinyint(1) not null default '1'
alter table `teams` modify `plan` enum('trial', 'free', 'paid') not null default 'trial'
alter table `teams` modify `rate` double(8, 2) null
alter table `teams` add `parent_id` int unsigned null
alter table `teams` add constraint `teams_parent_id_foreign` foreign key (`parent_id`) references `teams` (`id`) on delete set null on update cascade
ALTER TABLE teams CHANGE name title VARCHAR(255) CHARACTER SET utf8mb4 DEFAULT NULL COLLATE `utf8mb4_unicode_ci`
rename table `teams` to `groups`
alter table `groups` drop foreign key `teams_parent_id_foreign`
alter table `groups` drop index `teams_name_unique`, drop `on`, drop `tags`
truncate table `groups`

-- Flyway and Liquibase
RESET
CREATE TABLE `ddl`.`flyway_schema_history` (`installed_rank` INT NOT NULL, `version` VARCHAR(50), `installed_on` TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP, `success` BOOL NOT NULL, CONSTRAINT `flyway_schema_history_pk` PRIMARY KEY (`installed_rank`)) ENGINE=InnoDB
CREATE INDEX `flyway_schema_history_s_idx` ON `ddl`.`flyway_schema_history` (`success`)
CREATE TABLE ddl.DATABASECHANGELOGLOCK (ID INT NOT NULL, `LOCKED` BIT(1) NOT NULL, LOCKGRANTED datetime NULL, CONSTRAINT PK_DATABASECHANGELOGLOCK PRIMARY KEY (ID))
INSERT INTO DATABASECHANGELOGLOCK VALUES (1, 0, NULL)
ALTER TABLE ddl.DATABASECHANGELOGLOCK ADD flag BIT(1) DEFAULT 0 NOT NULL, ADD made datetime DEFAULT NOW() NULL
ALTER TABLE ddl.DATABASECHANGELOGLOCK ALTER flag SET DEFAULT 1
ALTER TABLE ddl.DATABASECHANGELOGLOCK DROP PRIMARY KEY
ALTER TABLE ddl.DATABASECHANGELOGLOCK RENAME ddl.locks

-- mysqldump and phpMyAdmin
RESET
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', foreign_key_checks = 0
CREATE DATABASE /*!32312 IF NOT EXISTS*/ `ddl2` /*!40100 DEFAULT CHARACTER SET latin1 */ /*!80016 DEFAULT ENCRYPTION='N' */
USE ddl2
DROP TABLE IF EXISTS `city`
CREATE TABLE `city` (`id` smallint(5) unsigned NOT NULL, `country` char(3) NOT NULL DEFAULT '', `at` timestamp NOT NULL DEFAULT current_timestamp() ON UPDATE current_timestamp(), `place` point /*!80003 SRID 0 */ DEFAULT NULL, KEY `country` (`country`) USING BTREE, CONSTRAINT `city_ibfk_1` FOREIGN KEY (`country`) REFERENCES `country` (`code`) ON DELETE RESTRICT ON UPDATE CASCADE) ENGINE=InnoDB AUTO_INCREMENT=601 ROW_FORMAT=DYNAMIC STATS_PERSISTENT=0 COMMENT='x'
/*!40000 ALTER TABLE `city` DISABLE KEYS */
INSERT INTO city VALUES (0, 'a', '2020-01-01', POINT(1, 2))
/*!40000 ALTER TABLE `city` ENABLE KEYS */
CREATE TABLE `country` (`code` char(3) NOT NULL, PRIMARY KEY (`code`))
ALTER TABLE `city` ADD PRIMARY KEY (`id`)
ALTER TABLE `city` MODIFY `id` smallint(5) unsigned NOT NULL AUTO_INCREMENT, AUTO_INCREMENT=7
/*!50001 CREATE ALGORITHM=UNDEFINED */ /*!50013 DEFINER=CURRENT_USER SQL SECURITY INVOKER */ /*!50001 VIEW `cities` AS select 1 AS `a` */
/*!50001 DROP VIEW IF EXISTS `cities`*/
ALTER DATABASE `ddl2` CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci
/*!50003 CREATE*/ /*!50017 DEFINER=CURRENT_USER*/ /*!50003 TRIGGER `named` BEFORE INSERT ON `city` FOR EACH ROW SET NEW.country = 'x' */
CREATE TABLE `log` (`day` date NOT NULL, `text` text) /*!50100 PARTITION BY RANGE (year(`day`)) (PARTITION p0 VALUES LESS THAN (2000) ENGINE = InnoDB, PARTITION p1 VALUES LESS THAN MAXVALUE ENGINE = InnoDB) */

-- pt-online-schema-change, with both ways to keep foreign keys
RESET
CREATE TABLE p (id int PRIMARY KEY, a int)
CREATE TABLE c (id int PRIMARY KEY, p_id int, CONSTRAINT fk FOREIGN KEY (p_id) REFERENCES p (id) ON DELETE CASCADE)
INSERT INTO p VALUES (1, 2)
INSERT INTO c VALUES (1, 1)
READ AGAIN
CREATE TABLE `ddl`.`_p_new` (`id` int(11) NOT NULL, `a` int(11) DEFAULT NULL, PRIMARY KEY (`id`)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4
ALTER TABLE `ddl`.`_p_new` ADD COLUMN b int NOT NULL DEFAULT 4
CREATE TRIGGER `pt_osc_ddl_p_del` AFTER DELETE ON `ddl`.`p` FOR EACH ROW BEGIN DECLARE CONTINUE HANDLER FOR 1146 begin end; DELETE IGNORE FROM `ddl`.`_p_new` WHERE `ddl`.`_p_new`.`id` <=> OLD.`id`; END
INSERT LOW_PRIORITY IGNORE INTO `ddl`.`_p_new` (`id`, `a`) SELECT `id`, `a` FROM `ddl`.`p` LOCK IN SHARE MODE
ANALYZE TABLE `ddl`.`_p_new` /* pt-online-schema-change */
RENAME TABLE `ddl`.`p` TO `ddl`.`_p_old`, `ddl`.`_p_new` TO `ddl`.`p`
ALTER TABLE `ddl`.`c` DROP FOREIGN KEY `fk`, ADD CONSTRAINT `_fk` FOREIGN KEY (`p_id`) REFERENCES `ddl`.`p` (`id`) ON DELETE CASCADE
DROP TRIGGER IF EXISTS `ddl`.`pt_osc_ddl_p_del`
DROP TABLE IF EXISTS `ddl`.`_p_old`
CREATE TABLE _p_new LIKE p
SET foreign_key_checks = 0
DROP TABLE IF EXISTS `ddl`.`p`
RENAME TABLE `ddl`.`_p_new` TO `ddl`.`p`

-- gh-ost
RESET
CREATE TABLE t (id int AUTO_INCREMENT PRIMARY KEY, a varchar(9), KEY (a))
INSERT INTO t VALUES (1, 'a')
create /* gh-ost */ table `ddl`.`_t_ghc` (id bigint unsigned auto_increment, last_update timestamp not null DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, hint varchar(64) charset ascii not null, value varchar(4096) charset ascii not null, primary key(id), unique key hint_uidx(hint)) auto_increment=256 comment='gh-ost changelog'
create /* gh-ost */ table `ddl`.`_t_gho` like `ddl`.`t`
alter /* gh-ost */ table `ddl`.`_t_gho` modify a varchar(20) not null, engine=innodb
alter /* gh-ost */ table `ddl`.`_t_gho` AUTO_INCREMENT=2
insert /* gh-ost */ ignore into _t_gho select * from t
create /* gh-ost */ table `ddl`.`_t_del` (id int auto_increment primary key) engine=InnoDB comment='ghost-cut-over-sentry'
drop /* gh-ost */ table if exists `ddl`.`_t_del`
rename /* gh-ost */ table `ddl`.`t` to `ddl`.`_t_del`, `ddl`.`_t_gho` to `ddl`.`t`
