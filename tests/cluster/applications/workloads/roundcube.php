<?php
// roundcube.php TURN - uses Roundcube's classes as its pages do, and prints a line for each step. Turn 3 follows the upgrade.

const INSTALL_PATH = '/var/lib/roundcube/';
require INSTALL_PATH . 'program/include/clisetup.php';

const HOST = 'mail.example';
const USERS = 24;
const SURNAMES = ['Ash', 'Birch', 'Cèdre', 'Elm', 'Fir', 'Hazel', 'Ölbaum', 'Pine'];

$turn = (int) $argv[1];
$app = rcube::get_instance();
$db = $app->get_dbh();
$errors = [];

// Roundcube's classes only report an error of the database, and mostly carry on.
$app->plugins->register_hook('raise_error', function ($error) use (&$errors) {
    $errors[] = $error['message'];
    return $error;
});

function step(string $title, callable $action, ?int $refusal = null): void
{
    global $errors;
    $errors = [];
    $result = json_encode($action(), JSON_UNESCAPED_UNICODE);
    $said = strtr(implode(' ', $errors), "\n", ' ');
    if ($refusal ? !str_contains($said, "[$refusal]") : $errors) {
        echo "FAILED $title: $result $said\n";
    } else {
        echo "$title: $result", $refusal ? " error $refusal" : '', "\n";
    }
}

function names(rcube_result_set $found): array
{
    return [$found->count, array_map(fn ($it) => [$it['ID'], $it['name'] ?? ''], $found->records)];
}

function without_time(array $rows): array
{
    return array_map(fn ($it) => array_diff_key($it, ['changed' => 0]), $rows);
}

function log_in(string $name): rcube_user
{
    $user = rcube_user::query($name, HOST) ?: rcube_user::create($name, HOST);
    $user->touch();
    return rcube::get_instance()->user = $user;
}

function keep_contacts(rcube_user $user, string $tag): void
{
    $book = new rcube_contacts(rcube::get_instance()->get_dbh(), $user->ID);
    $ids = [];
    step("$tag adds contacts", function () use ($book, $tag, &$ids) {
        foreach (SURNAMES as $i => $surname) {
            $card = ['name' => "$surname $tag", 'firstname' => $tag, 'surname' => $surname, 'email' => ["c$i.$tag@example.org"]];
            $card['notes'] = [str_repeat("Met $surname in the woods. ", 60)];
            $ids[] = $book->insert($card, true);
        }
        return $ids;
    });
    step("$tag edits one", fn () => $book->update($ids[0], ['name' => "Yew $tag", 'surname' => 'Yew', 'email' => ["yew.$tag@example.org"]]));
    step("$tag groups them", function () use ($book, $ids, $tag) {
        [$kept, $dropped] = [$book->create_group('Friends'), $book->create_group('Friends')];
        return [
            $kept, $dropped, $book->add_to_group($kept['id'], array_slice($ids, 0, 3)), $book->add_to_group($kept['id'], array_slice($ids, 2, 2)),
            $book->add_to_group($dropped['id'], [$ids[5]]), $book->remove_from_group($kept['id'], [$ids[1]]),
            $book->rename_group($kept['id'], "Team $tag", $unused), $book->delete_group($dropped['id']),
        ];
    });
    step("$tag deletes some", fn () => [$book->delete([$ids[2], $ids[5]]), $book->undelete([$ids[5]]), $book->get_record_groups($ids[5])]);
    step("$tag searches", fn () => [names($book->search('*', 'birch')), names($book->search(['email'], 'c3.', 2))]);
    $book->reset();
    $book->set_pagesize(5);
    step("$tag lists groups", fn () => array_map(function ($group) use ($book) {
        $book->set_group($group['ID']);
        return [$group['name'], names($book->list_records())];
    }, $book->list_groups()));
    $book->set_group(0);
    $book->set_page(2);
    step("$tag turns a page", fn () => names($book->list_records()));
}

function keep_settings(rcube_user $user, string $tag): void
{
    step("$tag saves preferences", fn () => $user->save_prefs(['timezone' => 'Europe/Paris', 'note' => $tag], true));
    step("$tag changes identities", function () use ($user, $tag) {
        $work = $user->insert_identity(['name' => "Work $tag", 'email' => "work.$tag@example.org"]);
        $spare = $user->insert_identity(['name' => "Spare $tag", 'email' => "spare.$tag@example.org"]);
        $user->update_identity($work, ['signature' => "Regards, $tag", 'standard' => 1]);
        $user->set_default($work);
        $user->delete_identity($spare);
        return without_time($user->list_identities());
    });
    $search = ['type' => 1, 'name' => "Trees $tag", 'data' => ['search' => 'fir']];
    step("$tag saves a search", fn () => [$user->insert_search($search), $user->list_searches(1)]);
    step("$tag saves it again", fn () => $user->insert_search($search), 1062);
    step("$tag teaches a word", fn () => (new rcube_spellchecker('en'))->add_word("word$tag"));
}

function read_mail(rcube_user $user, string $tag, int $turn): void
{
    $messages = new rcube_imap_cache(rcube::get_instance()->get_dbh(), null, $user->ID, false, '1d');
    step("$tag caches messages", function () use ($messages, $tag, $turn) {
        // Each turn overwrites some messages of the one before.
        foreach (range(6 * $turn, 6 * $turn + 9) as $uid) {
            $header = new rcube_message_header();
            [$header->uid, $header->subject] = [$uid, "$uid for $tag"];
            $header->others = ['received' => array_fill(0, 30, "from relay$uid.example by " . HOST)];
            $messages->add_message('INBOX', $header);
        }
        $messages->change_flag('INBOX', [6 * $turn, 6 * $turn + 1], 'SEEN', true);
        $messages->remove_message('INBOX', [6 * $turn + 2]);
        $found = array_map(fn ($uid) => $messages->get_message('INBOX', $uid, false, false), range(6 * $turn - 1, 6 * $turn + 3));
        return array_map(fn ($it) => $it ? [$it->subject, $it->flags] : null, $found);
    });
    foreach (['own' => $user->ID, 'shared' => null] as $kind => $owner) {
        step("$tag uses the $kind cache", function () use ($owner, $tag) {
            $cache = rcube_cache::factory('db', $owner, 'IMAP', '1d');
            $before = $cache->read('folders');
            return [$before, $cache->write('folders', ['INBOX', $tag]), $cache->write("old.$tag", 1), $cache->remove('old.', true)];
        });
    }
    step("$tag has a session", function () use ($tag, $turn) {
        $session = new rcube_session_db(rcube::get_instance()->config);
        return [$session->write($tag, 'task|s:4:"mail";'), $session->read($tag), $turn == 2 && $session->destroy($tag)];
    });
}

// Most requests only read: a message, and the contacts that match what has been typed.
function browse(int $id, string $tag, int $turn): void
{
    $db = rcube::get_instance()->get_dbh();
    foreach (SURNAMES as $i => $surname) {
        step("$tag answers message $i", function () use ($db, $id, $i, $surname, $turn) {
            $user = new rcube_user($id);
            $messages = new rcube_imap_cache($db, null, $id, false, '1d');
            $book = new rcube_contacts($db, $id);
            return [
                $user->get_identity()['name'],
                array_map(fn ($it) => $messages->get_message('INBOX', 6 * $turn + $i + $it, false, false)?->subject, [0, 1, 2]),
                array_map(fn ($it) => names($book->search('*', mb_substr($surname, 0, $it))), [2, 3]),
            ];
        });
    }
}

function use_new_tables(rcube_user $user, string $tag): void
{
    $db = rcube::get_instance()->get_dbh();
    step("$tag keeps responses", function () use ($user, $tag) {
        $ids = array_map(fn ($it) => $user->insert_response(['name' => "$it $tag", 'data' => "$it 🌲"]), ['Thanks', 'Later', 'No']);
        return [$ids, $user->update_response($ids[0], ['data' => 'Merci']), $user->delete_response($ids[2]), without_time($user->list_responses())];
    });
    $collected = new rcube_addresses($db, $user->ID, rcube_addressbook::TYPE_RECIPIENT);
    $address = fn ($name) => ['name' => $name, 'email' => "$name@example.org"];
    step("$tag collects addresses", fn () => [$collected->insert($address('all'), true), $collected->insert($address($tag), true)]);
    step("$tag collects one again", fn () => $collected->insert($address('ALL')), 1062);
    step("$tag lists them", fn () => [names($collected->list_records()), names($collected->search('email', 'all'))]);
    // Only plugins of another package use this table.
    $file = ['user_id' => $user->ID, 'context' => 'enigma', 'filename' => 'pubring'];
    step("$tag stores a file", fn () => array_map(fn ($it) => (bool) $db->insert_or_update('`filestore`', $file, ['mtime', 'data'], [1, $it]), ['a', $tag]));
}

function delete_user(string $name): array
{
    exec('php /usr/share/roundcube/bin/deluser.sh --host=' . HOST . " $name 2>&1", $said, $code);
    return [$said, $code];
}

// Half of the users of each turn are new.
$first = USERS / 2 * $turn;
foreach (range($first, $first + USERS - 1) as $number) {
    $tag = "u{$number}t$turn";
    step("$tag logs in", fn () => log_in("user$number")->ID);
    keep_contacts($app->user, $tag);
    keep_settings($app->user, $tag);
    read_mail($app->user, $tag, $turn);
    browse($app->user->ID, $tag, $turn);
    if ($turn == 3) {
        use_new_tables($app->user, $tag);
    }
}
step('a user is created twice', fn () => rcube_user::create("user$first", HOST), 1062);
foreach ([$first + 1, $first + 2, $first + 3] as $number) {
    $user = rcube_user::query("user$number", HOST);
    step("user$number is deleted", fn () => delete_user("user$number"));
    step("user$number saves a contact", fn () => (new rcube_contacts($db, $user->ID))->insert(['name' => 'Late', 'email' => ['late@example.org']]), 1452);
    if ($turn == 3) {
        step("user$number saves a response", fn () => $user->insert_response(['name' => 'Late', 'data' => '']), 1452);
    }
}
step('caches are swept', fn () => [rcube_cache_db::gc(), rcube_imap_cache::gc()]);
if ($turn == 3) {
    // A negative age includes today's deletions. Their group memberships go by cascade.
    step('deleted records are purged', function () {
        ob_start();
        rcmail_utils::db_clean(-2);
        return ob_get_clean();
    });
}
