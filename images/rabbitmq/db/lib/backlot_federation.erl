%% A plugin that enables RabbitMQ federation, only on the members of a linked cluster.
%%
%% Invariant: it is loaded before clients connect. Otherwise, publishing to an exchange that the
%% peer has bound would fail.
-module(backlot_federation).
-behaviour(rabbit_runtime_parameter).
-export([boot/0, want/1, expect/1, start/0, install/0]).
-export([validate/5, notify/5, notify_clear/4, init/1, handle_event/2, handle_info/2]).
-include("backlot_link.hrl").
-define(MARK, "/data/rabbitmq/linked").
-define(PLUGINS, os:getenv("RABBITMQ_ENABLED_PLUGINS_FILE")).
-define(THEIRS, rabbit_federation_parameters).

-rabbit_boot_step({?MODULE, [{mfa, {?MODULE, install, []}}, {requires, ?THEIRS},
                             {requires, rabbit_federation_supervisor}, {enables, recovery}]}).

boot() ->
    Plugins = chosen() ++ [?MODULE || filelib:is_regular(?MARK)],
    % Another call may be reading it, and would stop the plugins that it does not find.
    New = ?PLUGINS ++ pid_to_list(self()),
    ok = file:write_file(New, io_lib:format("~p.", [Plugins])),
    ok = file:rename(New, ?PLUGINS).
chosen() -> {ok, [Plugins]} = file:consult("/run/db/enabled_plugins"), Plugins.

%% Applies at the next start. The plugin is never stopped, as shovels may use federation processes.
want(true) -> ok = file:write_file(?MARK, "", [sync]), boot();
want(false) -> _ = file:delete(?MARK), boot().
expect(#{<<"link">> := #{<<"role">> := <<"Writer">>}}) -> want(true);
expect(_) -> ok.
start() ->
    want(true),
    lists:keymember(?MODULE, 1, application:which_applications()) orelse
        case rabbit_plugins:ensure(?PLUGINS) of
            {ok, _, _} -> true;
            {error, rabbit_not_running} -> backlot:later("a member is still starting")
        end.

install() ->
    [rabbit_registry:register(runtime_parameter, Kind, ?MODULE)
     || Kind <- [?UPSTREAM, <<"federation-upstream-set">>]],
    rabbit_registry:register(channel_interceptor, ?LINK, backlot_bindings),
    % This handler would restart all links whenever a member starts and sets the cluster name again.
    _ = rabbit_federation_event:remove_handler(),
    gen_event:add_handler(rabbit_event, ?MODULE, []).

%% An upstream can read any virtual host and connect anywhere. A link must not allow `app` that.
validate(Host, Kind, Name, Value, User) ->
    IsChosen = chosen() -- [rabbitmq_federation, rabbitmq_federation_management] =/= chosen(),
    case {Name, User} of
        {?LINK, none} -> ?THEIRS:validate(Host, Kind, Name, Value, User);
        {?LINK, _} -> {error, "this upstream is managed by the Backlot link", []};
        _ when IsChosen -> ?THEIRS:validate(Host, Kind, Name, Value, User);
        _ -> {error, "add federation to the setting `plugins` first", []}
    end.
notify(Host, Kind, Name, Value, User) -> ?THEIRS:notify(Host, Kind, Name, Value, User).
notify_clear(Host, Kind, Name, User) -> ?THEIRS:notify_clear(Host, Kind, Name, User).

%% The peer does not detect that its bindings were deleted with an exchange. Force it to reconnect
%% when the exchange is redeclared.
init([]) -> {ok, none}.
handle_event(#event{type = exchange_created, props = Props}, State) ->
    case maps:from_list(Props) of
        #{name := ?EXCHANGE(Name), user_who_performed_action := User} when User =/= ?LINK ->
            spawn(fun() -> dismiss(Name) end);
        _ -> ok
    end,
    {ok, State};
handle_event(_, State) -> {ok, State}.
handle_info(_, State) -> {ok, State}.
dismiss(Name) ->
    [rabbit_networking:close_connection(Connection, "the exchange was redeclared")
     || {Exchange, _, Q} <- backlot_link:outboxes(), Exchange =:= Name,
        Consumer <- rabbit_amqqueue:consumers(Q),
        {connection, Connection} <- rabbit_channel:info(element(1, Consumer), [connection])].
