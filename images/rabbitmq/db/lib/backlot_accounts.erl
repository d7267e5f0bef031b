%% Authentication and authorization backend for accounts, consulted after the broker's own. Each
%% member keeps the accounts in memory and reads passwords from their files.
%%
%% Invariant: accounts are never stored in the broker's database. Backups do not contain them,
%% members cannot revert each other's changes, and manually created users are not modified.
-module(backlot_accounts).
-behaviour(rabbit_authn_backend).
-behaviour(rabbit_authz_backend).
-export([boot/1, keep/1, add_virtual_host/2]).
-export([user_login_authentication/2, user_login_authorization/2,
         check_vhost_access/3, check_resource_access/4, check_topic_access/4, state_can_expire/0]).
-include("backlot_link.hrl").

boot(File) ->
    Backends = [backlot_listener, {backlot_secrets, rabbit_auth_backend_internal}, ?MODULE],
    ok = application:set_env([{rabbit, [{auth_backends, Backends}]}], [{persistent, true}]),
    persistent_term:put(?MODULE, rights(read(File))).

%% The `account` verb. Returns whether anything changed, and the refusals.
keep(File) ->
    Wanted = read(File),
    {Old, New} = {persistent_term:get(?MODULE), rights(Wanted)},
    persistent_term:put(?MODULE, New),
    % Channels cache permissions, and existing consumers are never authorized again.
    dismiss([Name || {Name, Had} <- maps:to_list(Old), Had -- maps:get(Name, New, []) =/= []]),
    Results = [{Name, Result} || rabbit:is_running(), {Name, Grants} <- Wanted,
                                 Result <- provide(Name, Grants)],
    {Old =/= New orelse lists:keymember(made, 2, Results),
     maps:from_list([{Name, iolist_to_binary(Why)} || {Name, Why} <- Results, Why =/= made])}.

%% Lines as in $DB_ACCOUNTS.
read(File) ->
    {ok, Text} = file:read_file(File),
    [{Name, [grant(Grant) || Grant <- Grants]}
     || Line <- string:lexemes(Text, "\n"),
        [Name, <<"keep">> | Grants] <- [string:lexemes(Line, " ")]].
grant(Text) ->
    [Access, Rest] = binary:split(Text, <<":">>),
    [Kind, Name] = binary:split(Rest, <<":">>),
    {binary_to_atom(Access), binary_to_atom(Kind), Name}.

rights(Accounts) ->
    maps:from_list([{Name, lists:usort([{Right, Scope} || {Access, Kind, Object} <- Grants,
                                                          Right <- allows(Access),
                                                          Scope <- scopes(Kind, Object)])}
                    || {Name, Grants} <- Accounts]).
allows('Read') -> [read];
allows('Write') -> [read, write];
allows('Own') -> [read, write, configure].
scopes(database, Name) -> [{Name, queue, ""}, {Name, exchange, ""}];
scopes(queues, Pattern) -> [{<<"/">>, queue, regex(Pattern)}];
scopes(exchanges, Pattern) -> [{<<"/">>, exchange, regex(Pattern)}].
%% A wildcard does not match `amq.`, because amq.default routes to every queue.
regex(Pattern) ->
    Guard = case Pattern of <<"amq.", _/binary>> -> ""; _ -> "(?!amq\\.)" end,
    Parts = [case Byte of $* -> ".*"; _ -> ["\\x", binary:encode_hex(<<Byte>>)] end
             || <<Byte>> <= Pattern],
    iolist_to_binary(["(?s)\\A", Guard, Parts, "\\z"]).

%% Closes the accounts' connections, and kills those that do not respond.
dismiss(Names) ->
    pg_local:sync(),
    End = {abs, erlang:monotonic_time(millisecond) + 5000},
    Calls = [{Pid, erpc:send_request(node(), rabbit_reader, shutdown, [Pid, "access was revoked"])}
             || Name <- Names, Pid <- pg_local:get_members({?MODULE, Name})],
    [try erpc:receive_response(Call, End) catch _:_ -> exit(Pid, kill) end || {Pid, Call} <- Calls].

provide(Name, Grants) ->
    case is_taken(Name) of
        true -> [["an unmanaged RabbitMQ user ", Name, " already exists. Choose another name"]];
        false -> [virtual_host(Access, Host)
                  || {Access, database, Host} <- Grants, not rabbit_vhost:exists(Host)]
    end.
is_taken(Name) -> rabbit_auth_backend_internal:lookup_user(Name) =/= {error, not_found}.
virtual_host('Own', Name) ->
    case add_virtual_host(Name, #{}) of
        ok -> made;
        Error -> io_lib:format("cannot create virtual host ~s yet: ~0P", [Name, Error, 10])
    end;
virtual_host(_, Name) -> ["there is no virtual host ", Name, ". Grant Own access to create it"].
%% All members call this concurrently. The lock lets only one of them create the virtual host.
add_virtual_host(Name, Marks) ->
    Metadata = Marks#{description => <<>>, tags => [], default_queue_type => <<"quorum">>},
    Add = fun() -> rabbit_vhost:add(Name, Metadata, ?INTERNAL_USER) end,
    global:trans({{?MODULE, Name}, self()}, Add, rabbit_nodes:all_running(), 3).

user_login_authentication(Name, Properties) ->
    Files = [["account.", Name, Slot] || is_map_key(Name, persistent_term:get(?MODULE)),
                                         not is_taken(Name), Slot <- ["/a", "/b"]],
    backlot_secrets:check(Name, proplists:get_value(password, Properties, <<>>), Files).
user_login_authorization(Name, _) -> {refused, "user '~s' - needs a password", [Name]}.
state_can_expire() -> false.

%% Runs in the connection's process. Registers it first, so that `dismiss` finds every connection.
check_vhost_access(#auth_user{username = Name}, VHost, _) ->
    pg_local:join({?MODULE, Name}, self()),
    lists:any(fun({_, {Host, _, _}}) -> Host =:= VHost end, rights_of(Name)).
%% These exchanges carry the broker's log, its events, and traces of all messages.
check_resource_access(_, #resource{kind = exchange, name = <<"amq.rabbitmq.", _/binary>>}, _, _) ->
    false;
%% These names are reserved for links. A link's outboxes contain messages from all exchanges.
check_resource_access(_, #resource{virtual_host = ?HOST, name = <<?NAME, _/binary>>}, _, _) ->
    false;
check_resource_access(_, ?QUEUE(<<"federation: ", _/binary>>), _, _) -> false;
check_resource_access(_, ?EXCHANGE(<<"federation: ", _/binary>>), _, _) -> false;
check_resource_access(#auth_user{username = Name}, Resource, Right, _) ->
    #resource{virtual_host = VHost, kind = Kind, name = Object} = Resource,
    lists:any(fun({Has, {Host, Of, Regex}}) ->
        {Has, Host, Of} =:= {Right, VHost, Kind} andalso
            re:run(Object, Regex, [{capture, none}]) =:= match
    end, rights_of(Name)).
check_topic_access(_, _, _, _) -> true.
rights_of(Name) -> maps:get(Name, persistent_term:get(?MODULE), []).
